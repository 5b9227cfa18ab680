/* Requests whose keys are on several shards. The connection's worker holds those shards
 * (hold.h), runs the request on their data (shard/exec/cross.h), and releases them. The request
 * first waits for all earlier replies of its connection.
 *
 * Its reply waits until everything that it read and wrote on those shards is inside the cut
 * (commit_wait.h). */
#include "node/dispatch/barrier.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/commit_wait.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"
#include "shard/exec/evict.h"

/* Stalls c until a lagging shard has caught up. That shard takes in no requests until then, so
 * the answer to an empty probe resumes c. */
static void wait_for_log(struct worker *w, struct conn *c, uint32_t shard)
{
    assert(!w->hold.on && shard != w->index);
    if (backpressure__must_wait(w, c)) return; /* The probe needs mailbox space first. */
    uint8_t mode = c->session.reply_mode;
    struct msg_request r = {.kind = MSG_PROBE};
    message__send(c, shard, &r);
    /* The probe's placeholder is not a reply, so it must not use up CLIENT REPLY SKIP. */
    c->session.reply_mode = mode;
    dispatch__stall(w, c, CONN_WAIT_ORDER);
}

static bool logs_ready(struct worker *w, struct conn *c, uint64_t mask)
{
    EACH_SHARD (s, mask & ~shard_bit(w->index)) {
        if (!backpressure__behind(node.workers[s])) continue;
        hold_end(w);
        wait_for_log(w, c, s);
        return false;
    }
    return true;
}

static void begin_on(struct worker *w, struct shard *home, uint64_t mask, bool alone)
{
    assert(w->hold.on && !w->cross.in_tx && home->run.cross == NULL);
    assert((mask & ~worker_holds(w)) == 0);
    struct cross *s = &w->cross;
    s->home = home;
    s->mask = alone ? shards_all() : mask;
    s->alone = alone;
    for (; s->count < node.shards; s->count++)
        s->shard[s->count] = &node.workers[s->count]->shard;
    cross_begin(s);
    s->mask = mask;
}

void cross__begin_inside(struct worker *w, struct shard *home)
{
    assert(!w->cross.inside);
    w->cross.inside = true;
    begin_on(w, home, shard_bit(home->index), false);
    cross__tx_begin(w, true);
    w->cross.binds_home = true; /* The script's reply may leave as an answer of the home shard. */
}

void cross__tx_begin(struct worker *w, bool scripts)
{
    if (scripts)
        cross_tx_begin_open(&w->cross, node_txid(w));
    else
        cross_tx_begin(&w->cross, node_txid(w));
}

static bool is_behind(const struct shard *s)
{
    return s->journal != NULL && unlikely(journal_behind(s->journal));
}

/* Messages that a script has published wait until its home shard's replies may leave. If the
 * script left a WAL lagging, later writes wait just as long, because a script writes to
 * undeclared shards without checking their WALs first. */
void cross__tx_end(struct worker *w)
{
    assert(w->hold.on && w->cross.in_tx);
    struct cross *s = &w->cross;
    struct worker *home = node.workers[s->home->index];
    bool behind = false;
    EACH_SHARD (i, s->mask)
        behind |= is_behind(s->shard[i]);
    s->binds_home |= behind || push_waits(home);
    cross_tx_end(s);
    if (behind) home->behind_lsn = shard_commit_lsn(s->home);
}

static enum cross_ready refuse(const char *why, const char **why_out)
{
    *why_out = why;
    return CROSS_REFUSED;
}

static bool have_no_locks(uint64_t shards)
{
    EACH_SHARD (i, shards)
        if (!sched_is_empty(&node.workers[i]->shard.sched)) return false;
    return true;
}

/* Requests the locks on all keys, because some shard has key locks that must go first. */
static enum cross_ready wait_for_locks(struct worker *w, struct conn *c, const char **why_out)
{
    if (c->alone_refused == c->commands) return refuse(ERR_WAIT_NOMEM, why_out);
    multishard__make_alone(w, c);
    return CROSS_WAITS;
}

enum cross_ready cross__begin(struct worker *w, struct conn *c, uint64_t mask, bool writes,
                              const char **why_out)
{
    assert(c->worker == w && c->pends_count == 0);
    bool alone = multishard__is_alone(w, c);
    enum hold_result held = hold_begin(w, alone ? shards_all() : mask);
    if (held == HOLD_TAKEN && (c->flags & CONN_CLOSING)) hold_end(w);
    if (c->flags & CONN_CLOSING) return CROSS_WAITS;
    if (held != HOLD_TAKEN) return refuse(held == HOLD_BUSY ? script_busy() : STOPS_ERROR, why_out);
    if (!alone && !have_no_locks(mask | shard_bit(w->index))) {
        hold_end(w);
        return wait_for_locks(w, c, why_out);
    }
    if (writes && !logs_ready(w, c, mask)) return CROSS_WAITS;
    begin_on(w, &w->shard, mask, alone);
    if (writes) cross_make_room(&w->cross);
    return CROSS_READY;
}

/* Writes a held shard's WAL now if the reply could otherwise overtake it. If all held shards
 * sleep, their WALs are written when they are given back, before any reply leaves. But a paused
 * shard writes only when its own iteration ends, which may be long after our reply. The cut
 * covers multi-shard transactions, but not records logged on that shard alone. */
static void write_log(const struct worker *w, struct shard *s)
{
    if (w->hold.paused != 0 && s != &w->shard && shard_commit_lsn(s) == 0) shard_end_iteration(s);
}

void cross__hold(struct worker *w, uint64_t shards, struct commit_wait *commit_wait_out)
{
    assert((shards & ~worker_holds(w)) == 0);
    commit_wait_out->shards = 0;
    EACH_SHARD (i, shards) {
        write_log(w, w->cross.shard[i]);
        commit_wait_add(commit_wait_out, w->cross.shard[i]);
    }
}

static void count_hold(struct hold *h, uint64_t shards)
{
    uint64_t extra = (uint64_t)__builtin_popcountll(shards & (shards - 1));
    stat_bump(&h->commands, 1);
    stat_bump(&h->extra_ticks, (clock_ticks() - h->since_ticks) * extra);
}

void cross__end(struct worker *w, uint64_t shards, struct commit_wait *commit_wait_out)
{
    assert(worker_is_self(w) && !w->cross.in_tx && !w->script.widened);
    script__drop_right(w);
    cross_serve(&w->cross);
    cross__hold(w, shards, commit_wait_out);
    cross_end(&w->cross);
    count_hold(&w->hold, w->cross.held);
    hold_end(w);
}

bool cross__serve_kept(struct worker *w, uint64_t shards)
{
    struct commit_wait none;
    if (hold_begin(w, shards) != HOLD_TAKEN) return false;
    begin_on(w, &w->shard, shards, false);
    cross_serve_kept(&w->cross, &w->shard);
    cross__end(w, 0, &none);
    borrow__give_back(w);
    return true;
}

bool cross_take_all(struct worker *w)
{
    if (!barrier_begin(w)) return false;
    begin_on(w, &w->shard, shards_all(), true);
    return true;
}

void cross_leave_all(struct worker *w)
{
    assert(workers_are_paused());
    cross_end(&w->cross);
    barrier_end();
}

/* A cache can stay at its limit for good, so the pauses of all shards must be rare. */
#define EVICT_NOW_EVERY_MS 100u

bool dispatch_evict_now(struct worker *w)
{
    static _Atomic uint64_t next_ms;
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    if (now_ms < next_ms || w->hold.on || node_is_busy() || !shard_node_must_evict(&w->shard))
        return false;
    next_ms = now_ms + EVICT_NOW_EVERY_MS;
    if (!cross_take_all(w)) return true;
    shard_evict_everywhere(&w->shard);
    dispatch_flush_feed();
    EACH_SHARD (i, shards_all() & ~shard_bit(w->index))
        shard_end_iteration(&node.workers[i]->shard);
    /* A paused thread would send its pushes only at the end of its iteration. */
    EACH_SHARD (i, w->hold.paused)
        if (push_waits(node.workers[i])) dispatch__publish_for(node.workers[i]);
    cross_leave_all(w);
    return true;
}

/* ---- Running one command on held shards */

static void run_one(struct worker *w, const struct request *rq, struct reply *reply)
{
    assert(w->hold.on && !w->cross.in_tx);
    bool writes = rq->spec->flags & MAY_WRITE;
    if (writes) cross__tx_begin(w, rq->spec->spread == SPREAD_SCRIPT);
    multi_run_spread(&w->cross, rq, reply);
    if (writes) cross__tx_end(w);
}

void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start)
{
    assert(start <= reply->out->len);
    struct commit_wait hold;
    if (unlikely(reply->errored))
        shard_count_error(&w->shard, reply->out->data + start, reply->out->len - start);
    cross__end(w, w->cross.mask, &hold);
    if (likely(!w->script.again)) commit_wait_reply(c, &hold, reply, start);
}

static void run(struct worker *w, struct conn *c, struct request *rq)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    run_one(w, rq, &reply);
    cross__reply(w, c, &reply, start);
}

void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    if (c->pends_count > 0) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return;
    }
    const char *why;
    switch (cross__begin(w, c, shards, rq->spec->flags & MAY_WRITE, &why)) {
    case CROSS_READY:
        run(w, c, rq);
        return;
    case CROSS_REFUSED:
        dispatch__reply_error(c, why);
        return;
    case CROSS_WAITS:
        return;
    }
}
