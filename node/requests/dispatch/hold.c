/* Holds: two-phase locking of whole shards, with the run tokens (shard/rt/reactor.h) as the
 * locks. It runs on the worker of the requesting connection.
 *
 * A thread that sleeps in the kernel leaves its token free, so that can be taken without waking
 * it. A busy thread offers its token between two commands when another wants it. If not all
 * tokens are available at once, the worker takes them in index order. That includes its own,
 * which it offers until its turn comes. So there is no deadlock.
 *
 * A thread waits only briefly for the shards of a request. Then it postpones the request, and the
 * thread of the missing shard wakes it when its long command is over.
 *
 * A script that discovers late that it needs a shard cannot keep to that order. Only one thread
 * at a time may wait out of order, and while it does, all other waiting threads release the
 * tokens that they have gathered. */
#include "node/requests/dispatch/hold.h"

#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/recess.h"
#include "shard/base/memory/account.h"

/* How long hold_begin_soon() waits, in clock ticks. A tick is a nanosecond or less. */
#define SOON_TICKS 400000u
#define PATIENT_TICKS 4000000u
#define FOREVER UINT64_MAX

static atomic_bool script_waits;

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
        if (r->mono_ns < w->hold.mono_ns) r->mono_ns = w->hold.mono_ns;
    } else if (reactor_try_take(r, TOKEN_PAUSED)) {
        w->paused |= shard_bit(shard);
    } else {
        return false;
    }
    w->hold.shards |= shard_bit(shard);
    return true;
}

/* Releases tokens without writing those shards' WALs or publishing their messages. */
static void put_back(struct worker *w, uint64_t shards)
{
    assert_slow(worker_is_self(w) && (w->hold.shards & w->borrowed) == 0);
    EACH_SHARD (i, shards & w->hold.shards)
        borrow__give_token(w, i);
    w->hold.shards &= ~shards;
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

static bool is_late(const struct worker *w)
{
    return w->hold.until_ticks != FOREVER && clock_ticks() > w->hold.until_ticks;
}

static bool gives_way(const struct worker *w)
{
    return atomic_load(&script_waits) || node_is_busy() || is_stopped(w) || is_late(w);
}

/* Spins or sleeps briefly. While a long-running script blocks this thread, the thread answers its
 * own clients with BUSY. */
static void pause_listening(uint32_t *spins)
{
    reactor_pause(spins);
    if (*spins > REACTOR_PAUSES_AWAKE && *spins % 8 == 0 && node_is_busy()) busy_listen();
}

/* Waits for a token. Returns false if w has to give way: to a script that is busy or is waiting
 * for more shards, to shutdown, or because its time is up. */
static bool await(struct worker *w, uint32_t shard, bool is_script)
{
    assert(shard != w->index && (!is_script || w->script.has_right));
    struct reactor *r = reactor_of(shard);
    uint32_t spins = 0;
    bool taken;
    atomic_fetch_add(&r->wanted, 1);
    while (!(taken = take(w, shard)) && (is_script || !gives_way(w))) {
        if (is_script)
            pause_listening(&spins);
        else
            reactor_pause(&spins);
    }
    atomic_fetch_sub(&r->wanted, 1);
    if (!taken) w->hold.missed = shard;
    return taken;
}

/* ---- Lending the worker's own run token */

struct errand {
    const struct conn *running;
    struct for_conn running_for;
    uint64_t tenant;
};

/* Prepares w's shard for another thread, whose work must not be attributed to w's current
 * client. */
static struct errand step_aside(struct worker *w)
{
    assert(worker_is_self(w) && !w->hold.on);
    struct errand e = {w->running, w->running_for, account_enter(0)};
    worker_runs_for_nobody(w);
    borrow__give_back(w);
    dispatch_flush_feed();
    return e;
}

static void step_back(struct worker *w, struct errand e)
{
    assert_slow(w->running == NULL);
    w->running = e.running;
    w->running_for = e.running_for;
    (void)account_enter(e.tenant);
    w->shard.ticks = clock_ticks(); /* Do not charge the wait to the next command. */
}

void hold_yield(struct worker *w)
{
    assert_slow(w->paused == 0 || w->borrowed != 0);
    struct errand e = step_aside(w);
    uint64_t ticks = clock_ticks();
    reactor_yield(&w->shard.reactor);
    step_back(w, e);
    stat_bump(&w->hold.waited_ticks, w->shard.ticks - ticks);
}

void hold_idle(struct worker *w, uint32_t *spins)
{
    struct errand e = step_aside(w);
    if (hold_is_wanted(w)) reactor_yield(&w->shard.reactor);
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
            if ((minds_busy && node_is_busy()) || is_late(w)) return HOLD_BUSY;
            hold_idle(w, &spins);
        } while (gives_way(w));
    }
}

/* Marks the start of a hold. Shards that are already borrowed count as held until it ends. */
static void enter(struct worker *w)
{
    struct hold *h = &w->hold;
    if (h->on) return;
    h->on = true;
    h->since_ticks = clock_ticks();
    if (w->borrowed == 0) w->borrowed_ticks = h->since_ticks;
    h->shards |= w->borrowed;
    w->borrowed = 0;
}

/* Takes the run tokens of `shards`. A request that waits here is admitted but has not run. It is
 * counted as in flight, like a request in a mailbox, so that code that drains the node's requests
 * under a barrier sees it. */
static enum hold_result begin(struct worker *w, uint64_t shards, bool is_request, uint64_t patience)
{
    assert(worker_is_self(w) && !w->hold.on);
    enum hold_result result = HOLD_TAKEN;
    uint64_t missing = shards & ~worker_holds(w);
    if (missing != 0 && !take_at_once(w, missing)) {
        uint64_t ticks = clock_ticks();
        w->hold.until_ticks = patience != FOREVER ? ticks + patience : FOREVER;
        w->hold.missed = w->index;
        w->outstanding += is_request;
        result = wait_for(w, shards, is_request);
        w->outstanding -= is_request;
        if (is_request) worker_read_clocks(w);
        stat_bump(&w->hold.waited_ticks, clock_ticks() - ticks);
    }
    if (result != HOLD_TAKEN) return result;
    EACH_SHARD (i, is_request ? w->hold.shards : 0)
        borrow__prepare(w, i);
    enter(w);
    return result;
}

enum hold_result hold_begin(struct worker *w, uint64_t shards)
{
    return begin(w, shards, true, FOREVER);
}

enum hold_result hold_begin_soon(struct worker *w, uint64_t shards)
{
    return begin(w, shards, true, SOON_TICKS);
}

/* Returns how long the thread may wait for the shards of c's request. That grows with the time for
 * which the request has been postponed, so that a series of long commands cannot starve it. */
static uint64_t patience_for(const struct conn *c)
{
    uint64_t late = c->late_command == c->commands ? clock_ticks() - c->late_since_ticks : 0;
    return PATIENT_TICKS + late / 2;
}

void hold_await_iteration(struct conn *c, uint32_t shard)
{
    atomic_fetch_or(&node.workers[shard]->hold.callers, shard_bit(c->worker->index));
    reactor_wake(reactor_of(shard));
    backpressure__wait(c, WAIT_SHARD, shard);
}

static enum hold_result postpone(struct conn *c, uint32_t shard)
{
    struct worker *w = c->worker;
    if (c->late_command != c->commands) c->late_since_ticks = clock_ticks();
    c->late_command = c->commands;
    if (shard != w->index) hold_await_iteration(c, shard);
    conn_postpone(c, WAIT_TURN);
    return HOLD_POSTPONED;
}

enum hold_result hold_begin_for(struct conn *c, uint64_t shards)
{
    struct worker *w = c->worker;
    EACH_SHARD (i, shards & w->queue.shards & ~worker_holds(w))
        if (hold_is_stalled(w, i) && !node_is_busy()) return postpone(c, i);
    enum hold_result result = begin(w, shards, true, patience_for(c));
    if (unlikely(c->unread.tenant != 0) && result == HOLD_TAKEN &&
        recess_has_overtaken(c->unread.tenant)) {
        hold_end(w);
        return postpone(c, w->index);
    }
    if (likely(result == HOLD_TAKEN) || (result == HOLD_BUSY && node_is_busy())) return result;
    /* At shutdown the request is never run, like the connection's later ones. */
    return postpone(c, result == HOLD_STOPS ? w->index : w->hold.missed);
}

void hold_end(struct worker *w)
{
    struct hold *h = &w->hold;
    assert(worker_is_self(w) && h->on && w->borrowed == 0);
    uint64_t tenant = w->running != NULL ? w->running->unread.tenant : 0;
    if (unlikely(tenant != 0) &&
        clock_ticks_to_ns(clock_ticks() - h->since_ticks) >= RECESS_AFTER_NS)
        recess_begin(tenant);
    w->borrowed = h->shards;
    h->shards = 0;
    h->on = false;
    borrow__keep(w);
}

bool barrier_begin(struct worker *w)
{
    borrow__give_back(w); /* Code inside a barrier expects the WALs to be written. */
    if (begin(w, shards_all(), false, FOREVER) != HOLD_TAKEN) return false;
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

/* ---- Taking shards in the middle of a script */

bool hold_try_more(struct worker *w, uint64_t shards)
{
    assert(worker_is_self(w));
    if (!take_at_once(w, shards & ~worker_holds(w))) return false;
    enter(w);
    return true;
}

void hold_more(struct worker *w, uint64_t shards)
{
    assert(worker_is_self(w) && w->script.has_right);
    uint64_t ticks = clock_ticks();
    enter(w);
    atomic_store(&script_waits, true);
    EACH_SHARD (i, shards & ~worker_holds(w))
        (void)await(w, i, true);
    atomic_store(&script_waits, false);
    stat_bump(&w->hold.waited_ticks, clock_ticks() - ticks);
}
