/* A request for a shard that sleeps would wake it by an eventfd: 45 to 60 µs and two context switches for a
 * command of half a microsecond. Instead its token (shard/rt/reactor.h) is taken and the command runs on its
 * shard: its keyspace, log, scratch and counters, by our thread. Shards that work never borrow, so busy shards run
 * in parallel.
 *
 * Order. A connection's requests run in order on each shard: we take a token only if no request of ours is under
 * way to that shard, and a part of a command that goes there by message sends all after it the same way. Requests of other workers in its mailbox came from other connections.
 *
 * Replies leave after the write. Without gates the kernel must have the effects before a reply leaves: we write
 * the shard's frame ourselves, when we give the token back, and send after that. With gates (appendfsync
 * always, or an unfinished part of a transaction) a reply waits for the shard's own ring or for other shards, so
 * its thread is needed anyway and nothing is borrowed. The same while a transaction has spoken for keys there:
 * who meets them waits, on that thread.
 *
 * A command over several shards (MGET, MSET …) is a transaction (multishard.c), unless all of the shards but ours sleep and nothing
 * is under way on any: with their tokens in hand nobody can come between its parts, so they run one after the other
 * at one time, and it needs no intents. Their frames are written there and then: gates have nothing to wait for. Of many
 * keys it is left to the shards' threads, side by side.
 *
 * What the shard's thread alone can do (background tasks, file operations, replies to its own connections) is
 * left for it, and it is woken. */
#include "node/dispatch/borrow.h"

#include "node/config/config.h"
#include "node/dispatch/barrier.h"
#include "node/dispatch/block.h"
#include "node/dispatch/gate.h"
#include "node/dispatch/multishard_priv.h"

#define HOLD_NS_MAX 50000u /* what a wake takes; in ticks, too, or less */
/* Of one command over several shards: more is done sooner side by side. */
#define IN_PLACE_ARGS_MAX 256u

static bool may_borrow(const struct worker *owner)
{
    const struct shard *s = &owner->shard;
    return !s->waits && sched_is_empty(&s->sched) && !shard_has_ready(s) &&
           owner->stage == WORKER_RUNS && !backpressure__behind(owner);
}

/* Its thread, or who worked here before, may have come later into its pass than we into ours: what it told then is not
 * undone. (A clock that was set back is believed when the thread wakes.) */
static void bring_time(const struct shard *from, struct shard *to)
{
    int64_t told_ms = from->run.now_ms > to->run.now_ms ? from->run.now_ms : to->run.now_ms;
    int64_t told_us = told_ms * 1000;
    to->reactor.wall_us = from->reactor.wall_us > told_us ? from->reactor.wall_us : told_us;
    if (from->reactor.mono_ns > to->reactor.mono_ns) to->reactor.mono_ns = from->reactor.mono_ns;
}

bool borrow__take_token(struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_self(w) && shard != w->index && !(w->borrowed >> shard & 1));
    struct peer *p = &w->peers[shard];
    struct shard *owner = &p->worker->shard;
    if (!config.lending || node_loading() || barrier_wanted()) return false;
    if (!reactor_try_take(&owner->reactor, TOKEN_FREE)) return false;
    if (unlikely(!may_borrow(p->worker))) {
        reactor_give(&owner->reactor, TOKEN_FREE);
        return false;
    }
    if (w->borrowed == 0) {
        w->borrowed_ticks = clock_ticks();
        worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
    }
    w->borrowed |= UINT64_C(1) << shard;
    stat_bump(&w->borrows, 1);
    bring_time(&w->shard, owner);
    shard_pass_begin(owner);
    return true;
}

/* Its shard is worked on by our thread, for the client of the request that runs. */
static struct slab *enter(const struct worker *w, struct worker *owner)
{
    assert_slow(worker_is_held(owner));
    owner->running = w->running; /* the slow log names the client */
    owner->shard.ticks = w->shard.ticks;
    return slab_use(owner->shard.slab);
}

static void leave(struct worker *w, struct worker *owner, struct slab *own)
{
    w->shard.ticks = owner->shard.ticks;
    if (owner != w) owner->running = NULL;
    (void)slab_use(own);
}

void borrow__run(struct worker *w, uint32_t shard, const struct request *rq, struct reply *reply)
{
    assert_slow(w->peers[shard].outstanding == 0);
    struct worker *owner = w->peers[shard].worker;
    struct slab *own = enter(w, owner);
    shard_run(&owner->shard, rq, reply);
    /* A script that paused others has not let them go yet, which serves. */
    if (shard_has_ready(&owner->shard) && owner->shard.run.cross == NULL)
        shard_serve_waiters(&owner->shard);
    leave(w, owner, own);
}

void borrow__run_waiter(struct worker *w, uint32_t shard, const struct request *rq,
                        struct block_run *run, struct reply *reply)
{
    assert(w->peers[shard].outstanding == 0);
    struct worker *owner = w->peers[shard].worker;
    struct slab *own = enter(w, owner);
    shard_run_waiter(&owner->shard, rq, run, reply);
    if (shard_has_ready(&owner->shard)) shard_serve_waiters(&owner->shard);
    leave(w, owner, own);
}

void borrow__reply_gated(struct worker *w, struct conn *c, const struct shard *owner,
                         struct reply *reply, size_t start)
{
    struct gate hold = {.shards = 0};
    gate_add(&hold, owner);
    gate_reply(c, &hold, reply, start);
    borrow__give_back_all(w);
}

/* ---- a command in parts, on several shards */

static bool looks_free(const struct worker *w, uint32_t shard)
{
    const struct peer *p = &w->peers[shard];
    if (p->outstanding > 0) return false;
    return (w->borrowed >> shard & 1) != 0 ||
           atomic_load_explicit(&p->worker->shard.reactor.token, memory_order_relaxed) ==
               TOKEN_FREE;
}

/* Nothing is under way on any of them then, and nothing begins while we hold them. */
static bool take_all(struct worker *w, uint64_t mask)
{
    const struct shard *own = &w->shard;
    uint64_t others = mask & ~(UINT64_C(1) << w->index);
    if (others != mask && (own->waits || !sched_is_empty(&own->sched))) return false;
    for (uint64_t left = others; left != 0; left &= left - 1)
        if (!looks_free(w, (uint32_t)__builtin_ctzll(left))) return false;
    for (uint64_t left = others; left != 0; left &= left - 1)
        if (!borrow__take(w, (uint32_t)__builtin_ctzll(left))) return false;
    return true;
}

/* Only what the group of a transaction in the logs needs. */
static void set_cross(struct worker *w, uint64_t mask)
{
    assert(!w->holds_barrier && !w->cross.in_tx);
    assert((mask & ~w->borrowed & ~(UINT64_C(1) << w->index)) == 0);
    struct cross *s = &w->cross;
    s->count = w->shard.count;
    s->mask = mask;
    for (uint32_t i = 0; i < s->count; i++)
        s->shard[i] = &node.workers[i]->shard;
}

static struct request part_of(const struct conn *c, const struct multishard_plan *plan,
                              uint32_t shard)
{
    assert(plan->keys[shard] > 0 && plan->argc[shard] > (uint32_t)plan->rq->spec->keys.first);
    uint32_t first = (uint32_t)plan->rq->spec->keys.first;
    return (struct request){.spec = plan->rq->spec,
                            .argv = plan->argv[shard],
                            .argc = plan->argc[shard],
                            .wire_bytes = plan->rq->wire_bytes,
                            .key = {.name = plan->argv[shard][first],
                                    .hash = plan->hashes[shard][0],
                                    .slot = plan->slots[shard][0],
                                    .db = c->session.db},
                            .access = c->session.access};
}

/* Asked of all before any part runs, and takes their time: the latest, for what one of them has told is not later. */
static enum rc admit(const struct worker *w, const struct conn *c,
                     const struct multishard_plan *plan, int64_t *now_ms_out)
{
    enum rc rc = RC_OK;
    *now_ms_out = 0;
    for (uint64_t left = w->cross.mask; left != 0 && rc == RC_OK; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        struct shard *shard = w->cross.shard[s];
        struct request rq = part_of(c, plan, s);
        rc = shard_may_run(shard, rq.spec->flags, shard_log_bytes(&rq));
        if (shard->run.now_ms > *now_ms_out) *now_ms_out = shard->run.now_ms;
    }
    return rc;
}

/* MSETNX: is one of the keys there? Then it is a call of which no part runs. */
static bool is_forbidden(struct worker *w, const struct conn *c, const struct multishard_plan *plan,
                         int64_t now_ms)
{
    const struct cmd_spec *spec = plan->rq->spec;
    uint32_t first = (uint32_t)spec->keys.first;
    bool any = false;
    if (spec->spread != SPREAD_ALL_NEW) return false;
    for (uint64_t left = w->cross.mask; left != 0 && !any; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        struct worker *owner = node.workers[s];
        struct slab *own = enter(w, owner);
        any = shard_has_any(&owner->shard, now_ms, c->session.db, plan->argv[s] + first,
                            plan->argc[s] - first, (uint32_t)spec->keys.step);
        leave(w, owner, own);
    }
    if (!any) return false;
    shard_count_call_only(&w->shard, spec);
    return true;
}

/* The first counts as the call, the time of all is added. */
static void run_part(struct worker *w, const struct conn *c, const struct multishard_plan *plan,
                     uint32_t shard, int64_t now_ms)
{
    struct worker *owner = node.workers[shard];
    struct shard *s = &owner->shard;
    struct request rq = part_of(c, plan, shard);
    struct exec_known known = {.hashes = plan->hashes[shard], .slots = plan->slots[shard]};
    struct reply reply = {.out = &plan->merge->part[shard], .proto = c->session.proto};
    bool counts = shard == (uint32_t)__builtin_ctzll(w->cross.mask);
    struct slab *own = enter(w, owner);
    s->run.known = &known;
    shard_run_admitted(s, &rq, now_ms, &reply, !counts);
    s->run.known = NULL;
    leave(w, owner, own);
}

/* A part that its log alone knows of holds back all that is seen of its shard (docs/adr/0006). These are written at once,
 * and with the last of them the cut has passed them all: nobody had to wait, nobody is woken. */
static void write_logs(struct worker *w)
{
    assert(!w->cross.in_tx);
    uint64_t own = w->cross.mask & UINT64_C(1) << w->index;
    if (!w->cross.shard[__builtin_ctzll(w->cross.mask)]->waits) return; /* nothing was logged */
    for (uint64_t left = w->cross.mask & ~own; left != 0; left &= left - 1)
        shard_pass_end(w->cross.shard[__builtin_ctzll(left)]);
    if (own != 0) shard_pass_end(&w->shard);
    for (uint64_t left = w->cross.mask; left != 0; left &= left - 1)
        (void)shard_look_at_cut(w->cross.shard[__builtin_ctzll(left)]);
}

static void serve(struct worker *w)
{
    for (uint64_t left = w->cross.mask; left != 0; left &= left - 1) {
        struct worker *owner = node.workers[__builtin_ctzll(left)];
        if (!shard_has_ready(&owner->shard)) continue;
        struct slab *own = enter(w, owner);
        shard_serve_waiters(&owner->shard);
        leave(w, owner, own);
    }
}

static void run_parts(struct worker *w, const struct conn *c, const struct multishard_plan *plan,
                      int64_t now_ms)
{
    assert(!w->cross.in_tx && w->cross.mask != 0);
    bool writes = plan->rq->spec->flags & CMD_WRITE;
    if (writes) cross_tx_begin(&w->cross, node_txid(w));
    for (uint64_t left = w->cross.mask; left != 0; left &= left - 1)
        run_part(w, c, plan, (uint32_t)__builtin_ctzll(left), now_ms);
    if (writes) cross_tx_end(&w->cross);
    write_logs(w);
    serve(w);
}

/* At once, unless a log could not be written: then nothing more is done on these shards. */
static void answer(struct worker *w, struct conn *c, struct reply *reply, size_t start)
{
    struct gate hold;
    hold.shards = 0;
    for (uint64_t left = w->cross.mask; left != 0; left &= left - 1)
        gate_add(&hold, w->cross.shard[__builtin_ctzll(left)]);
    gate_reply(c, &hold, reply, start);
    if (unlikely(hold.shards != 0)) borrow__give_back_all(w);
}

static uint64_t shards_of(const struct worker *w, const uint32_t *keys)
{
    uint64_t mask = 0;
    for (uint32_t s = 0; s < w->shard.count; s++)
        if (keys[s] > 0) mask |= UINT64_C(1) << s;
    return mask;
}

bool borrow__take_all(struct worker *w, const struct request *rq, const uint32_t *keys)
{
    return rq->argc <= IN_PLACE_ARGS_MAX && take_all(w, shards_of(w, keys));
}

void borrow__run_all(struct worker *w, struct conn *c, const struct multishard_plan *plan)
{
    int64_t now_ms;
    size_t start;
    set_cross(w, shards_of(w, plan->keys));
    enum rc rc = admit(w, c, plan, &now_ms);
    if (rc == RC_OK && !is_forbidden(w, c, plan, now_ms)) run_parts(w, c, plan, now_ms);
    struct reply reply = conn__reply_begin(c, &start);
    if (rc == RC_OK)
        merge__reply(plan->merge, &reply);
    else
        shard_refuse(&w->shard, plan->rq->spec, rc, &reply);
    dispatch_merge_drop(plan->merge);
    if (unlikely(reply.out->data[start] == '-'))
        shard_count_error(&w->shard, reply.out->data + start, reply.out->len - start);
    answer(w, c, &reply, start);
}

/* ---- the end */

bool borrow__settle(struct worker *owner)
{
    assert_slow(worker_is_held(owner) && !worker_is_self(owner));
    dispatch_flush_feed();
    shard_pass_end(&owner->shard);
    if (unlikely(owner->owes_publish || block_served(owner))) dispatch__publish_for(owner);
    return reactor_owed(&owner->shard.reactor) || owner->dirty != NULL ||
           owner->ready_head != NULL || shard_has_ready(&owner->shard) ||
           shard_serves_later(&owner->shard) || tx_is_owed(&owner->txn.shard) ||
           shard_cut_moved(&owner->shard) || gate_pending(owner);
}

void borrow__give_back_all(struct worker *w)
{
    assert_slow(worker_is_self(w) && !(w->borrowed >> w->index & 1));
    while (w->borrowed != 0) {
        struct worker *owner = w->peers[__builtin_ctzll(w->borrowed)].worker;
        bool wake = borrow__settle(owner);
        w->borrowed &= w->borrowed - 1; /* from here on whoever moves its cut wakes it */
        reactor_give(&owner->shard.reactor, TOKEN_FREE);
        if (wake) reactor_wake(&owner->shard.reactor);
    }
}

void borrow_give_back_in_time(struct worker *w)
{
    assert(w->borrowed != 0);
    if (clock_ticks_to_ns(w->shard.ticks - w->borrowed_ticks) > HOLD_NS_MAX)
        borrow__give_back_all(w);
    else
        worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
}
