/* Borrowing sleeping shards. Waking a shard through its eventfd takes 45 to 60 µs and two
 * context switches, for a command of half a microsecond. So the requesting worker takes the
 * shard's run token (shard/rt/reactor.h) and runs the command itself, on that shard's keyspace,
 * WAL and counters. A busy shard is borrowed only after a hold (hold.c), and briefly.
 *
 * Order. A connection's requests run in order on each shard, because a worker borrows a shard
 * only if it has no message in flight to it. Once one request goes by message, the following
 * ones do too. Other workers' requests in the shard's mailbox belong to other connections.
 *
 * Durability. The kernel must have a command's effects before its reply leaves. The borrower
 * writes the WALs of all borrowed shards when it gives them back, and sends replies afterwards.
 * That also moves the cut past the transactions among those shards, without waking any thread.
 * Under `appendfsync always` a lone request goes by message, because the sync needs the shard's
 * own thread anyway.
 *
 * If work is left that only the shard's thread can do, such as background tasks, file operations
 * or replies to its own connections, that thread is woken. */
#include "node/requests/dispatch/borrow.h"

#include "node/operator/config/config.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch_priv.h"

/* The time for which shards may stay borrowed: about the cost of a wakeup, in nanoseconds. The
 * value is also used as a count of clock ticks, each at most a nanosecond. */
#define HOLD_NS_MAX 50000u

/* True if this shard may stay borrowed. Unless `appendfsync always` is set, replies wait for the
 * WAL only when it has run out of prepared segments, and only the shard's own thread can prepare
 * more. */
static bool may_keep(const struct worker *owner)
{
    const struct shard *s = &owner->shard;
    return (!s->awaits_commit || config.appendfsync == JOURNAL_ALWAYS) && !shard_has_ready(s) &&
           owner->stage == WORKER_RUNS && !backpressure__behind(owner);
}

/* Sets a borrowed shard's clock to ours, but never backwards: its thread or an earlier borrower
 * may have seen a later time. A wall clock that was set back takes effect when the shard's
 * thread wakes. */
void borrow__prepare(struct worker *w, uint32_t shard)
{
    assert_slow(shard != w->index && worker_is_held(node.workers[shard]));
    const struct shard *from = &w->shard;
    struct shard *to = &w->peers[shard].worker->shard;
    int64_t promised_ms = from->run.now_ms > to->run.now_ms ? from->run.now_ms : to->run.now_ms;
    int64_t promised_us = promised_ms * 1000;
    to->reactor.wall_us = from->reactor.wall_us > promised_us ? from->reactor.wall_us : promised_us;
    if (from->reactor.mono_ns > to->reactor.mono_ns) to->reactor.mono_ns = from->reactor.mono_ns;
    shard_begin_iteration(to);
    stat_bump(&w->borrows, !(w->paused >> shard & 1) && !to->awaits_commit);
}

__attribute__((noinline)) bool borrow__take_token(struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_self(w) && shard != w->index && !(w->borrowed >> shard & 1));
    struct peer *p = &w->peers[shard];
    struct shard *owner = &p->worker->shard;
    if (!config.lending || node_loading() || w->hold.on) return false;
    if (reactor_is_wanted(&owner->reactor)) return false;
    if (!reactor_try_take(&owner->reactor, TOKEN_FREE)) return false;
    if (unlikely(owner->awaits_commit || !may_keep(p->worker))) {
        reactor_give(&owner->reactor, TOKEN_FREE);
        return false;
    }
    if (w->borrowed == 0) {
        w->borrowed_ticks = clock_ticks();
        worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
    }
    w->borrowed |= UINT64_C(1) << shard;
    borrow__prepare(w, shard);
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

void borrow__keep(struct worker *w)
{
    assert_slow(!w->hold.on && (w->paused & ~w->borrowed) == 0);
    EACH_SHARD (i, w->borrowed) {
        if (likely(may_keep(node.workers[i]))) continue;
        borrow__give_back_all(w);
        return;
    }
    if (w->borrowed != 0) worker_due_by(w, w->borrowed_ticks + HOLD_NS_MAX);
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
        /* Skip a shard whose thread is only paused. It is about to write and sync its WAL itself,
         * and the replies wait for that. */
        if (s->awaits_commit && (w->paused >> i & 1)) continue;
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
static bool has_own_work(const struct worker *owner)
{
    return reactor_has_own_work(&owner->shard.reactor) || owner->dirty != NULL ||
           owner->ready_head != NULL || shard_has_ready(&owner->shard) ||
           shard_serves_later(&owner->shard) || shard_cut_moved(&owner->shard) ||
           commit_wait_pending(owner) || backpressure__came(owner);
}

__attribute__((noinline)) void borrow__give_back_all(struct worker *w)
{
    assert_slow(worker_is_self(w) && !(w->borrowed >> w->index & 1));
    write_logs(w);
    while (w->borrowed != 0) {
        struct worker *owner = w->peers[__builtin_ctzll(w->borrowed)].worker;
        if (unlikely(owner->publish_due || block_served(owner))) dispatch__publish_for(owner);
        bool wake = has_own_work(owner);
        /* Once the shard is no longer marked as borrowed, any thread that advances its cut wakes
         * it. */
        w->borrowed &= w->borrowed - 1;
        borrow__give_token(w, owner->index);
        if (wake) reactor_wake(&owner->shard.reactor);
    }
}

/* True if a borrowed shard may have clients of its own, or some thread waits for its run token. */
static bool is_missed(const struct worker *w)
{
    if (w->paused != 0 || atomic_load_explicit(&node.active, memory_order_relaxed) > 1) return true;
    EACH_SHARD (i, w->borrowed) {
        const struct reactor *r = &node.workers[i]->shard.reactor;
        if (reactor_is_wanted(r) || atomic_load_explicit(&r->reclaims, memory_order_relaxed))
            return true;
    }
    return false;
}

/* Giving a shard back costs a write of its WAL. So a shard that no other thread needs stays
 * borrowed for as long as an iteration may take, and a pipeline of scripts shares those writes. */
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
