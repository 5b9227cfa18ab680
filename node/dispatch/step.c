/* Runs a step (step.h). A step on one shard runs where a command for that shard would: on this
 * worker's shard, on a borrowed shard, or on that shard's thread. A step on several shards runs
 * on the connection's worker while it holds them. */
#include "node/dispatch/step.h"

#include "node/dispatch/borrow.h"
#include "node/dispatch/commit_wait.h"
#include "node/dispatch/multishard_priv.h"

static void run(struct step *s, struct worker *w)
{
    assert(worker_is_held(w) && s->out.len == 0);
    s->run(s, w, &s->reply);
    if (s->reply.errored) shard_count_error(&w->shard, s->out.data, s->out.len);
    w->shard.ticks = clock_ticks();
}

static void finish(struct step *s, struct reply *reply)
{
    reply_raw(reply, buf_bytes(&s->out));
    buf_free(&s->out);
    s->done(s);
}

static void run_in_place(struct conn *c, struct step *s, struct worker *owner)
{
    assert(worker_is_held(owner) && sched_is_empty(&owner->shard.sched));
    struct worker *w = c->worker;
    struct slab *own = slab_use(owner->shard.slab);
    struct commit_wait hold;
    size_t start;
    hold.shards = 0;
    owner->running = c;
    run(s, w);
    if (shard_has_ready(&owner->shard)) shard_serve_waiters(&owner->shard);
    (void)slab_use(own);
    if (owner != w) {
        owner->running = NULL;
        /* A very large commit can make the shard's replies wait for its WAL. */
        commit_wait_add(&hold, &owner->shard);
    } else if (shard_commit_lsn(&w->shard) > c->commit_lsn) {
        c->commit_lsn = shard_commit_lsn(&w->shard);
    }
    struct reply reply = conn__reply_begin(c, &start);
    finish(s, &reply);
    commit_wait_reply(c, &hold, &reply, start);
    if (w->borrowed != 0 && !borrow__keep(w)) borrow__give_back(w);
}

static bool run_held(struct conn *c, struct step *s)
{
    struct worker *w = c->worker;
    struct commit_wait hold = {.shards = 0};
    const char *why;
    size_t start;
    enum cross_ready ready = cross__begin(w, c, s->shards, s->writes, &why);
    if (ready == CROSS_WAITS) return false;
    if (ready == CROSS_READY) {
        run(s, w);
        cross__end(w, s->shards, &hold);
    } else {
        reply_error(&s->reply, why);
    }
    struct reply reply = conn__reply_begin(c, &start);
    finish(s, &reply);
    commit_wait_reply(c, &hold, &reply, start);
    return true;
}

/* ---- on the thread of the step's shard */

static void run_granted(struct worker *w, void *arg, bool refused)
{
    struct step *s = arg;
    assert(worker_is_held(w) && s->shards == UINT64_C(1) << w->index);
    uint64_t ticks = clock_ticks();
    worker_runs_for(w, s->asker);
    if (refused)
        reply_error(&s->reply, ERR_WAIT_NOMEM);
    else
        run(s, w);
    worker_runs_for_nobody(w);
    worker_answer_took(s->ask, clock_ticks() - ticks);
    worker_answer_on_commit(w, s->ask, shard_commit_lsn(&w->shard));
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

/* Runs the step after the multi-shard transactions in flight here. */
static void arrive(struct worker *w, struct everywhere *ask, void *arg)
{
    struct step *s = arg;
    struct wait wait = {.mode = SCHED_ALL_WRITE, .conn_id = s->asker.id};
    s->ask = ask;
    if (s->asker.home != w->index) multishard_take_posts(w);
    write_batch__rest(w);
    if (!sched_is_empty(&w->shard.sched) && wait__must(w, &wait))
        wait__queue(w, &wait, run_granted, s);
    else
        run_granted(w, s, false);
}

static void join(struct call *call, void *arg, const struct bytes *parts, uint32_t count)
{
    (void)parts;
    (void)count;
    finish(arg, call->reply);
}

static bool send(struct conn *c, const struct cmd_spec *spec, struct step *s, uint32_t shard)
{
    assert(!s->here && s->shards == UINT64_C(1) << shard);
    struct worker *w = c->worker;
    borrow__give_back(w);
    if (backpressure__must_wait(w, c)) return false;
    s->asker = (struct for_conn){
        .id = c->id, .index = c->index, .home = (uint16_t)w->index, .user = c->session.user};
    s->detach(s);
    worker_ask(&(struct call){.spec = spec, .conn = c}, shard, arrive, join, s);
    return true;
}

bool step_start(struct conn *c, const struct cmd_spec *spec, struct step *s)
{
    assert(worker_is_self(c->worker) && s->shards != 0 && c->pends_count == 0);
    struct worker *w = c->worker;
    uint32_t shard = (uint32_t)__builtin_ctzll(s->shards);
    buf_init(&s->out, MEM_REPLY);
    s->reply = (struct reply){.out = &s->out, .proto = c->session.proto};
    if (s->writes && backpressure__behind(w)) {
        backpressure__stall(w, c, ROOM_LOG);
        return false;
    }
    if (s->here || (s->shards & (s->shards - 1)) != 0) return run_held(c, s);
    if (shard == w->index ? !sched_is_empty(&w->shard.sched) : !borrow__take(w, shard))
        return send(c, spec, s, shard);
    run_in_place(c, s, node.workers[shard]);
    return true;
}
