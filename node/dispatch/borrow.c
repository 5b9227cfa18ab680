/* Borrowing sleeping shards. Waking a shard through its eventfd takes 45 to 60 µs and two
 * context switches, for a command of half a microsecond. So the requesting worker takes the
 * shard's run token (shard/rt/reactor.h) and runs the command itself, on that shard's keyspace,
 * WAL and counters. A busy shard is never borrowed, so busy shards still run in parallel.
 *
 * Order. A connection's requests run in order on each shard, because a worker borrows a shard
 * only if it has no message in flight to it. Once one request goes by message, the following
 * ones do too. Other workers' requests in the shard's mailbox belong to other connections.
 *
 * Durability. The kernel must have a command's effects before its reply leaves. The borrower
 * writes the WALs of all borrowed shards when it gives them back, and sends replies afterwards.
 * That also moves the cut past the transactions among those shards, without waking any thread.
 * Under `appendfsync always` nothing is borrowed, because the sync needs the shard's own thread
 * anyway. Nor is a shard with key locks borrowed, because commands that meet them wait on its
 * thread.
 *
 * If work is left that only the shard's thread can do, such as background tasks, file operations
 * or replies to its own connections, that thread is woken. */
#include "node/dispatch/borrow.h"

#include "node/config/config.h"
#include "node/dispatch/block.h"
#include "node/dispatch/commit_wait.h"
#include "node/dispatch/multishard_priv.h"

/* About the cost of a wakeup, in nanoseconds. The value is also used as a tick count; a tick is
 * at most a nanosecond. */
#define HOLD_NS_MAX 50000u

static bool may_borrow(const struct worker *owner)
{
    const struct shard *s = &owner->shard;
    return !s->awaits_commit && sched_is_empty(&s->sched) && !shard_has_ready(s) &&
           owner->stage == WORKER_RUNS && !backpressure__behind(owner);
}

/* Sets a borrowed shard's clock to ours, but never backwards: its thread or an earlier borrower
 * may have seen a later time. A wall clock that was set back takes effect when the shard's
 * thread wakes. */
static void bring_time(const struct shard *from, struct shard *to)
{
    int64_t told_ms = from->run.now_ms > to->run.now_ms ? from->run.now_ms : to->run.now_ms;
    int64_t told_us = told_ms * 1000;
    to->reactor.wall_us = from->reactor.wall_us > told_us ? from->reactor.wall_us : told_us;
    if (from->reactor.mono_ns > to->reactor.mono_ns) to->reactor.mono_ns = from->reactor.mono_ns;
}

__attribute__((noinline)) bool borrow__take_token(struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_self(w) && shard != w->index && !(w->borrowed >> shard & 1));
    struct peer *p = &w->peers[shard];
    struct shard *owner = &p->worker->shard;
    if (!config.lending || node_loading() || w->hold.on) return false;
    if (reactor_is_wanted(&owner->reactor)) return false;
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
    shard_begin_iteration(owner);
    return true;
}

struct slab *borrow__enter(const struct worker *w, struct worker *owner)
{
    assert_slow(worker_is_held(owner));
    owner->running = w->running; /* Lets the slow log name the client. */
    owner->shard.ticks = w->shard.ticks;
    return slab_use(owner->shard.slab);
}

void borrow__leave(struct worker *w, struct worker *owner, struct slab *own)
{
    w->shard.ticks = owner->shard.ticks;
    if (owner != w) owner->running = NULL;
    (void)slab_use(own);
}

void borrow__run(struct worker *w, uint32_t shard, const struct request *rq, struct reply *reply)
{
    assert_slow(w->peers[shard].outstanding == 0);
    struct worker *owner = w->peers[shard].worker;
    struct slab *own = borrow__enter(w, owner);
    shard_run(&owner->shard, rq, reply);
    /* If a script has taken other shards, waiters are served when it releases them. */
    if (shard_has_ready(&owner->shard) && owner->shard.run.cross == NULL)
        shard_serve_waiters(&owner->shard);
    borrow__leave(w, owner, own);
}

void borrow__run_waiter(struct worker *w, uint32_t shard, const struct request *rq,
                        struct block_run *run, struct reply *reply)
{
    assert(w->peers[shard].outstanding == 0);
    struct worker *owner = w->peers[shard].worker;
    struct slab *own = borrow__enter(w, owner);
    shard_run_waiter(&owner->shard, rq, run, reply);
    if (shard_has_ready(&owner->shard)) shard_serve_waiters(&owner->shard);
    borrow__leave(w, owner, own);
}

__attribute__((noinline)) void borrow__reply_on_commit(struct worker *w, struct conn *c,
                                                       const struct shard *owner,
                                                       struct reply *reply, size_t start)
{
    struct commit_wait hold = {.shards = 0};
    commit_wait_add(&hold, owner);
    commit_wait_reply(c, &hold, reply, start);
    /* The shard has logged more than its prepared WAL segments hold, so it needs its own thread. */
    if (owner->awaits_commit) borrow__give_back_all(w);
}

bool borrow__take_all(struct worker *w, uint64_t shards)
{
    if (!sched_is_empty(&w->shard.sched)) return false;
    EACH_SHARD (i, shards & ~shard_bit(w->index))
        if (!borrow__take(w, i)) return false;
    return true;
}

bool borrow__keep(struct worker *w)
{
    EACH_SHARD (i, w->borrowed)
        if (!may_borrow(node.workers[i])) return false;
    worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
    return config.lending;
}

/* ---- Giving borrowed shards back */

/* Writes the WALs of all borrowed shards before any of them checks the cut, so that the
 * transactions among them are complete. */
static void write_logs(struct worker *w)
{
    assert_slow(!w->hold.on);
    bool parts = false, several = (w->borrowed & (w->borrowed - 1)) != 0;
    dispatch_flush_feed();
    EACH_SHARD (i, w->borrowed) {
        struct shard *s = &node.workers[i]->shard;
        s->tail.defers = several;
        shard_end_iteration(s);
        s->tail.defers = false;
        parts |= s->tail.unfinished;
    }
    if (w->shard.tail.unfinished) shard_end_iteration(&w->shard);
    if (parts && several) worker_settle_cut();
    EACH_SHARD (i, (parts ? w->borrowed : 0) | shard_bit(w->index))
        worker_look_at_cut(node.workers[i]);
}

/* True if the shard has work left that only its own thread can do. */
static bool is_owed(const struct worker *owner)
{
    return reactor_owed(&owner->shard.reactor) || owner->dirty != NULL ||
           owner->ready_head != NULL || shard_has_ready(&owner->shard) ||
           shard_serves_later(&owner->shard) || tx_is_owed(&owner->txn.shard) ||
           shard_cut_moved(&owner->shard) || commit_wait_pending(owner) ||
           (owner->room != NULL && backpressure__came(owner));
}

void borrow__give_back_all(struct worker *w)
{
    assert_slow(worker_is_self(w) && !(w->borrowed >> w->index & 1));
    write_logs(w);
    while (w->borrowed != 0) {
        struct worker *owner = w->peers[__builtin_ctzll(w->borrowed)].worker;
        if (unlikely(owner->owes_publish || block_served(owner))) dispatch__publish_for(owner);
        bool wake = is_owed(owner);
        /* From here on, a thread that advances this shard's cut wakes it. */
        w->borrowed &= w->borrowed - 1;
        reactor_give(&owner->shard.reactor, TOKEN_FREE);
        if (wake) reactor_wake(&owner->shard.reactor);
    }
}

/* True if a borrowed shard may have clients, or some thread waits for its token. */
static bool is_missed(const struct worker *w)
{
    if (atomic_load_explicit(&node.active, memory_order_relaxed) > 1) return true;
    EACH_SHARD (i, w->borrowed) {
        const struct reactor *r = &node.workers[i]->shard.reactor;
        if (reactor_is_wanted(r) || atomic_load_explicit(&r->reclaims, memory_order_relaxed))
            return true;
    }
    return false;
}

/* Giving a shard back costs a write of its WAL. So shards that nobody misses stay borrowed for as
 * long as an iteration may take, and a pipeline of scripts shares those writes. */
void borrow_give_back_in_time(struct worker *w)
{
    assert(w->borrowed != 0);
    uint64_t held_ns = clock_ticks_to_ns(w->shard.ticks - w->borrowed_ticks);
    if (held_ns <= HOLD_NS_MAX)
        worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
    else if (held_ns > ITERATION_BUDGET_US * UINT64_C(1000) || is_missed(w))
        borrow__give_back_all(w);
    else
        worker_due_by(w, w->shard.ticks + HOLD_NS_MAX / 8);
}
