/* `turn` is odd while others are to pause. Who comes to the begin of a pass then leaves its token to the one that
 * began the turn (TOKEN_PAUSED) and goes on when the turn has moved. Who sleeps left its token free: it is taken,
 * and not woken. So all tokens in one hand is what paused means; who is in a long command is waited for, as
 * all clients of its shard wait for it. */
#include "node/dispatch/barrier.h"

#include "node/dispatch/borrow.h"
#include "node/dispatch/multishard_priv.h"

void barrier_idle(struct worker *w, uint32_t *spins)
{
    assert(worker_is_self(w) && !w->holds_barrier);
    const struct conn *running = w->running;
    struct for_conn running_for = w->running_for;
    worker_runs_for_nobody(w); /* what others run here meanwhile is not of that connection */
    barrier_here();
    multishard_take_posts(w);
    multishard__publish(w);
    w->running = running;
    w->running_for = running_for;
    reactor_pause(spins);
}

/* Two that want it at once: the second pauses for the first. */
static void lock(struct worker *w)
{
    uint32_t spins = 0;
    while (atomic_load_explicit(&node.barrier.inside, memory_order_seq_cst) ||
           atomic_exchange_explicit(&node.barrier.locked, true, memory_order_acquire))
        barrier_idle(w, &spins);
    assert(!barrier_wanted());
}

static bool take(struct worker *peer)
{
    assert(worker_self()->holds_barrier && !worker_is_held(peer));
    uint64_t bit = UINT64_C(1) << peer->index;
    if (reactor_try_take(&peer->shard.reactor, TOKEN_FREE)) {
        node.barrier.asleep |= bit;
        return true;
    }
    if (!reactor_try_take(&peer->shard.reactor, TOKEN_PAUSED)) return false;
    node.barrier.paused |= bit;
    return true;
}

enum gathered { ALL_STAND, GIVE_WAY, STOPS };

static enum gathered gather(struct worker *w)
{
    uint32_t spins = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        while (i != w->index && !take(node.workers[i])) {
            if (atomic_load_explicit(&w->shard.reactor.stop, memory_order_acquire)) return STOPS;
            if (atomic_load_explicit(&node.barrier.inside, memory_order_seq_cst)) return GIVE_WAY;
            reactor_pause(&spins);
        }
    assert(workers_are_paused());
    return ALL_STAND;
}

bool barrier_begin(struct worker *w)
{
    assert(worker_is_self(w) && !w->holds_barrier);
    borrow__give_back(w); /* who pauses for another holds no third's */
    for (;;) {
        lock(w);
        w->holds_barrier = true;
        node.barrier.asleep = node.barrier.paused = 0;
        atomic_fetch_add_explicit(&node.barrier.turn, 1, memory_order_seq_cst);
        enum gathered g = gather(w);
        if (g == ALL_STAND) return true;
        barrier_end();
        if (g == STOPS) return false;
    }
}

void barrier_begin_inside(struct worker *w)
{
    assert(worker_is_self(w) && !w->holds_barrier);
    uint32_t spins = 0;
    atomic_store_explicit(&node.barrier.inside, true, memory_order_seq_cst);
    while (atomic_exchange_explicit(&node.barrier.locked, true, memory_order_acquire))
        reactor_pause(&spins);
    w->holds_barrier = true;
    node.barrier.asleep = node.barrier.held = w->borrowed;
    node.barrier.paused = 0;
    w->borrowed = 0;
    atomic_fetch_add_explicit(&node.barrier.turn, 1, memory_order_seq_cst);
    for (uint32_t i = 0; i < node.shards; i++)
        while (i != w->index && !(node.barrier.asleep >> i & 1) && !take(node.workers[i]))
            reactor_pause(&spins);
    atomic_store_explicit(&node.barrier.inside, false, memory_order_seq_cst);
    assert(workers_are_paused());
}

void barrier_end(void)
{
    uint64_t asleep = node.barrier.asleep, paused = node.barrier.paused;
    assert(worker_self()->holds_barrier && barrier_wanted() && (asleep & paused) == 0);
    dispatch_flush_feed();
    for (uint64_t left = asleep; left != 0; left &= left - 1) {
        struct worker *peer = node.workers[__builtin_ctzll(left)];
        bool wake = borrow__settle(peer);
        reactor_give(&peer->shard.reactor, TOKEN_FREE);
        if (wake) reactor_wake(&peer->shard.reactor);
    }
    for (uint64_t left = paused; left != 0; left &= left - 1)
        reactor_give(&node.workers[__builtin_ctzll(left)]->shard.reactor, TOKEN_PAUSED);
    worker_self()->holds_barrier = false;
    atomic_fetch_add_explicit(&node.barrier.turn, 1, memory_order_release);
    atomic_store_explicit(&node.barrier.locked, false, memory_order_release);
}

void barrier_pause_inside(struct worker *w, uint32_t turn)
{
    assert(workers_are_paused() && (node.barrier.held & ~node.barrier.asleep) == 0);
    uint32_t spins = 0;
    multishard__publish(w);
    w->borrowed = node.barrier.held;
    node.barrier.asleep &= ~node.barrier.held;
    barrier_end();
    for (uint32_t i = 0; i < (turn < 6 ? 64u << turn : REACTOR_PAUSES_AWAKE + 10); i++)
        reactor_pause(&spins);
}

void barrier_pause(void)
{
    struct reactor *r = &worker_self()->shard.reactor;
    uint32_t spins = 0;
    uint64_t turn = atomic_load_explicit(&node.barrier.turn, memory_order_acquire);
    if (!(turn & 1)) return;
    assert(!worker_self()->holds_barrier && worker_self()->borrowed == 0);
    dispatch_flush_feed();
    reactor_give(r, TOKEN_PAUSED);
    while (atomic_load_explicit(&node.barrier.turn, memory_order_acquire) == turn ||
           !reactor_try_take(r, TOKEN_PAUSED))
        reactor_pause(&spins);
}
