/* Holds: two-phase locking of whole shards, with the run tokens (shard/rt/reactor.h) as the
 * locks. It runs on the worker of the requesting connection.
 *
 * A thread that sleeps in the kernel leaves its token free, so that can be taken without waking
 * it. A busy thread offers its token between two commands when another wants it. If not all
 * tokens are available at once, the worker takes them in index order. That includes its own,
 * which it offers until its turn comes. So there is no deadlock.
 *
 * A script that discovers late that it needs a shard cannot keep to that order. Only one thread
 * at a time may wait out of order, and while it does, all other waiting threads release the
 * tokens that they have gathered. */
#include "node/dispatch/hold.h"

#include "node/dispatch/barrier.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/multishard_priv.h"

static atomic_bool roamer_waits;

static struct reactor *reactor_of(uint32_t shard)
{
    return &node.workers[shard]->shard.reactor;
}

/* ---- Taking and releasing single run tokens */

static bool take(struct worker *w, uint32_t shard)
{
    assert_slow(!worker_is_held(node.workers[shard]));
    struct reactor *r = reactor_of(shard);
    if (reactor_try_take(r, TOKEN_FREE)) {
        w->hold.asleep |= shard_bit(shard);
        if (r->mono_ns < w->hold.mono_ns) r->mono_ns = w->hold.mono_ns;
    } else if (reactor_try_take(r, TOKEN_PAUSED)) {
        w->hold.paused |= shard_bit(shard);
    } else {
        return false;
    }
    return true;
}

/* Releases tokens without writing those shards' WALs or publishing their messages. */
static void put_back(struct worker *w, uint64_t shards)
{
    assert_slow(worker_is_self(w) && (w->hold.asleep & w->borrowed) == 0);
    struct hold *h = &w->hold;
    EACH_SHARD (i, shards & (h->asleep | h->paused))
        reactor_give(reactor_of(i), h->asleep >> i & 1 ? TOKEN_FREE : TOKEN_PAUSED);
    h->asleep &= ~shards;
    h->paused &= ~shards;
}

/* Takes all the tokens or none, without waiting and without overtaking a waiting thread. */
static bool take_at_once(struct worker *w, uint64_t shards)
{
    w->hold.mono_ns = w->shard.reactor.mono_ns;
    EACH_SHARD (i, shards) {
        if (!reactor_is_wanted(reactor_of(i)) && take(w, i)) continue;
        put_back(w, shards);
        return false;
    }
    return true;
}

static bool is_stopped(const struct worker *w)
{
    return atomic_load_explicit(&w->shard.reactor.stop, memory_order_acquire);
}

static bool gives_way(const struct worker *w)
{
    return atomic_load(&roamer_waits) || node_is_busy() || is_stopped(w);
}

/* Spins or sleeps briefly. While a busy script holds this thread up, the thread answers its own
 * clients with BUSY. */
static void pause_listening(uint32_t *spins)
{
    reactor_pause(spins);
    if (*spins > REACTOR_PAUSES_AWAKE && *spins % 8 == 0 && node_is_busy()) busy_listen();
}

/* Waits for a token. Returns false if w has to give way: to a script that is busy or is waiting
 * for more shards, or to shutdown. */
static bool await(struct worker *w, uint32_t shard, bool roams)
{
    assert(shard != w->index && (!roams || w->script.has_right));
    struct reactor *r = reactor_of(shard);
    uint32_t spins = 0;
    bool taken;
    atomic_fetch_add(&r->wanted, 1);
    while (!(taken = take(w, shard)) && (roams || !gives_way(w))) {
        if (roams)
            pause_listening(&spins);
        else
            reactor_pause(&spins);
    }
    atomic_fetch_sub(&r->wanted, 1);
    return taken;
}

/* ---- Lending the worker's own run token */

struct errand {
    const struct conn *running;
    struct for_conn running_for;
};

/* Prepares w's shard for another thread, whose work must not be attributed to w's current
 * client. */
static struct errand step_aside(struct worker *w)
{
    assert(worker_is_self(w) && !w->hold.on);
    struct errand e = {w->running, w->running_for};
    worker_runs_for_nobody(w);
    borrow__give_back(w);
    dispatch_flush_feed();
    multishard__publish(w);
    return e;
}

static void step_back(struct worker *w, struct errand e)
{
    assert_slow(w->running == NULL);
    w->running = e.running;
    w->running_for = e.running_for;
    w->shard.ticks = clock_ticks(); /* Do not charge the wait to the next command. */
}

void hold_yield(struct worker *w)
{
    struct errand e = step_aside(w);
    uint64_t ticks = clock_ticks();
    reactor_yield(&w->shard.reactor);
    step_back(w, e);
    stat_bump(&w->hold.waited_ticks, w->shard.ticks - ticks);
}

void hold_idle(struct worker *w, uint32_t *spins)
{
    assert(!w->script.has_right);
    struct errand e = step_aside(w);
    if (hold_is_wanted(w)) reactor_yield(&w->shard.reactor);
    multishard_take_posts(w);
    multishard__publish(w);
    pause_listening(spins);
    step_back(w, e);
}

bool hold_is_contested(const struct worker *w)
{
    EACH_SHARD (i, worker_holds(w))
        if (reactor_is_wanted(reactor_of(i))) return true;
    return false;
}

/* ---- Taking several run tokens */

static bool await_own(struct worker *w)
{
    uint32_t spins = 0;
    while (!reactor_try_reclaim(&w->shard.reactor, TOKEN_PAUSED)) {
        if (gives_way(w)) return false;
        reactor_pause(&spins);
    }
    return true;
}

/* Takes the tokens in index order. Returns false if w had to give way; w then has only its own
 * token. */
static bool gather(struct worker *w, uint64_t shards)
{
    assert(worker_holds(w) == shard_bit(w->index));
    uint64_t own = shard_bit(w->index), lower = shards & (own - 1);
    bool ok = true;
    if (lower != 0) {
        reactor_give(&w->shard.reactor, TOKEN_PAUSED);
        EACH_SHARD (i, lower)
            ok = ok && await(w, i, false);
        if (!ok || !await_own(w)) {
            put_back(w, lower);
            reactor_reclaim(&w->shard.reactor, TOKEN_PAUSED);
            return false;
        }
    }
    EACH_SHARD (i, shards & ~lower & ~own)
        ok = ok && await(w, i, false);
    if (!ok) put_back(w, shards);
    return ok;
}

static enum hold_result wait_for(struct worker *w, uint64_t shards, bool minds_busy)
{
    uint32_t spins = 0;
    for (;;) {
        struct errand e = step_aside(w);
        bool taken = gather(w, shards);
        step_back(w, e);
        if (taken) return HOLD_TAKEN;
        do {
            if (is_stopped(w)) return HOLD_STOPS;
            if (minds_busy && node_is_busy()) return HOLD_BUSY;
            /* While w has the right to roam (script.c), do not run waiting work here: it may
             * include a script that needs that right. */
            if (!w->script.has_right) hold_idle(w, &spins);
        } while (gives_way(w));
    }
}

/* Begins the hold. Borrowed shards become part of it until it ends. */
static void enter(struct worker *w)
{
    struct hold *h = &w->hold;
    if (h->on) return;
    h->on = true;
    h->since_ticks = clock_ticks();
    if (w->borrowed == 0) w->borrowed_ticks = h->since_ticks;
    h->asleep |= w->borrowed;
    w->borrowed = 0;
}

static enum hold_result begin(struct worker *w, uint64_t shards, bool minds_busy)
{
    assert(worker_is_self(w) && !w->hold.on);
    enum hold_result result = HOLD_TAKEN;
    if (!take_at_once(w, shards & ~worker_holds(w))) {
        uint64_t ticks = clock_ticks();
        result = wait_for(w, shards, minds_busy);
        stat_bump(&w->hold.waited_ticks, clock_ticks() - ticks);
    }
    if (result == HOLD_TAKEN) enter(w);
    return result;
}

enum hold_result hold_begin(struct worker *w, uint64_t shards)
{
    return begin(w, shards, true);
}

void hold_end(struct worker *w)
{
    struct hold *h = &w->hold;
    assert(worker_is_self(w) && h->on && w->borrowed == 0 && (h->asleep & h->paused) == 0);
    bool keeps = h->paused == 0;
    if (!keeps) dispatch_flush_feed();
    put_back(w, h->paused);
    w->borrowed = h->asleep;
    h->asleep = 0;
    h->on = false;
    if (!keeps || !borrow__keep(w)) borrow__give_back(w);
}

bool barrier_begin(struct worker *w)
{
    borrow__give_back(w); /* Code inside a barrier expects the WALs to be written. */
    if (begin(w, shards_all(), false) != HOLD_TAKEN) return false;
    stat_bump(&w->hold.barriers, 1);
    return true;
}

void barrier_end(void)
{
    struct worker *w = worker_self();
    assert(workers_are_paused());
    dispatch_flush_feed();
    hold_end(w);
    borrow__give_back(w);
}

/* ---- taking shards in the middle of a script
 *
 * A transaction with key locks (multishard.c) must be ordered before or after the script on all
 * shards. On a shard without locks, none can begin while the script holds it. If a shard has
 * locks, the script takes all shards at a moment when no transaction has begun. */

static bool have_no_locks(uint64_t shards)
{
    EACH_SHARD (i, shards)
        if (!sched_is_empty(&node.workers[i]->shard.sched)) return false;
    return true;
}

static bool one_has_begun(uint64_t shards)
{
    EACH_SHARD (i, shards)
        if (tx_has_begun(&node.workers[i]->shard.sched)) return true;
    return false;
}

bool hold_try_more(struct worker *w, uint64_t shards)
{
    assert(worker_is_self(w));
    uint64_t missing = shards & ~worker_holds(w);
    if (!take_at_once(w, missing)) return false;
    if (!have_no_locks(missing)) {
        put_back(w, missing);
        return false;
    }
    enter(w);
    return true;
}

static void await_roaming(struct worker *w, uint64_t shards)
{
    EACH_SHARD (i, shards & ~worker_holds(w))
        (void)await(w, i, true);
}

static void await_quiet_moment(struct worker *w, uint64_t others)
{
    assert(atomic_load(&roamer_waits) && !(others >> w->index & 1));
    write_batch__rest(w);
    await_roaming(w, others);
    for (uint32_t turn = 0; one_has_begun(others); turn++) {
        uint32_t spins = 0;
        put_back(w, others);
        for (uint32_t i = 0; i < (turn < 6 ? 64u << turn : REACTOR_PAUSES_AWAKE + 10); i++)
            reactor_pause(&spins);
        await_roaming(w, others);
    }
}

void hold_more(struct worker *w, uint64_t shards)
{
    assert(worker_is_self(w) && w->script.has_right);
    uint64_t others = shards_all() & ~worker_holds(w), ticks = clock_ticks();
    enter(w);
    EACH_SHARD (i, worker_holds(w))
        multishard__publish(node.workers[i]);
    atomic_store(&roamer_waits, true);
    await_roaming(w, shards);
    if (!have_no_locks(shards & others)) await_quiet_moment(w, others);
    atomic_store(&roamer_waits, false);
    stat_bump(&w->hold.waited_ticks, clock_ticks() - ticks);
}
