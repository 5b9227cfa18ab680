/* Adapts the number of busy threads to the load. Clients live on the first node.active workers.
 * The other workers sleep and their shards are borrowed (borrow.h), so a light load wakes only
 * one thread, however many shards there are.
 *
 * Periodically, the first worker to begin a loop iteration measures how busy the active workers
 * are, and may double or halve their number. Connections are then reassigned ("dealt"), each
 * when it next gets a reply, so idle ones cost nothing. A connection that is to move stops
 * receiving. Once it is idle, its worker takes the target's run token and moves it, so it is
 * always in exactly one worker's table. */
#include <unistd.h>

#include "node/operator/config/config.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/hold.h"
#include "shard/base/cpu.h"

#define MS UINT64_C(1000000)
#define LOOK_NS (20 * MS)
#define SHUFFLE_NS (2 * MS)
#define GROW_AFTER_NS (40 * MS)
#define SHRINK_AFTER_NS (300 * MS)
#define EVEN_OUT_AFTER_NS (500 * MS)
/* For TRIAL_NS after threads were added, it takes only GROW_AFTER_NS to find them futile. */
#define TRIAL_NS (300 * MS)
/* After added threads have proved futile, none are added for this long. */
#define FUTILE_NS (3000 * MS)
/* A connection's move to another worker is abandoned if it is not idle after this time and this
 * many loop iterations. */
#define LEAVE_NS (5 * MS)
#define LEAVE_PASSES 8u
/* Load thresholds for adding and removing active threads, in percent of a thread's time. The first
 * thread must be nearly full, because a second one makes each request more expensive. */
#define FIRST_GROWS_AT 85u
#define GROWS_AT 70u
#define SHRINKS_AT 55u
/* Added threads are futile if they wait for shards or CPUs, and all threads together get less CPU
 * time for work than this percentage of what they had before. */
#define GAIN_MIN 125u
/* If this percentage of the work cannot run in parallel, further threads would mostly wait for each
 * other. No threads are then added for SERIAL_NS, because such loads come in bursts. */
#define SERIAL_MAX 45u
#define SERIAL_NS (500 * MS)

enum trend { STEADY, GROWS, SHRINKS, FUTILE, UNEVEN };

static struct {
    _Alignas(64) _Atomic uint64_t due_ns;
    _Atomic uint32_t deal, turn;
    /* A lock. The worker that holds it owns the fields below. */
    atomic_bool looks;
    uint64_t looked_ns, trend_ns, futile_until_ns, trial_until_ns;
    uint64_t useful_of_half; /* usage.useful when half as many threads were active. */
    enum trend trend;
    uint64_t cpu_ns[SHARDS_MAX], work_ns[SHARDS_MAX], waited_ns[SHARDS_MAX];
    uint64_t held_ns[SHARDS_MAX], script_ns[SHARDS_MAX], queued_ns[SHARDS_MAX];
    pid_t threads[SHARDS_MAX];
} load;

/* ---- Deciding how many workers have clients */

/* Load of the active workers, in percent of one thread's time. Waiting for other shards does not
 * count as work. `serial` is the work during which other threads could have done nothing.
 * `useful` is the CPU time of the work, and `queued` the time spent waiting for a CPU. */
struct usage {
    uint64_t work, waiting, serial, useful, queued, most, least;
    uint32_t busiest;
};

static uint64_t percent_since(uint64_t *last_ns, uint64_t now_ns, uint64_t elapsed_ns)
{
    uint64_t percent = (now_ns - *last_ns) * 100 / elapsed_ns;
    *last_ns = now_ns;
    return percent;
}

/* Returns the percentage of time in which w kept other threads from working. That is the larger of
 * two shares: holding the other shards (averaged over them), and running the one script that may
 * wait for more shards (script.c). */
static uint64_t serial_percent(const struct worker *w, uint64_t elapsed_ns)
{
    uint64_t others = node.shards > 1 ? node.shards - 1 : 1;
    uint64_t held_ns = clock_ticks_to_ns(stat_get(&w->hold.extra_ticks)) / others;
    uint64_t script_ns = clock_ticks_to_ns(stat_get(&w->script.right_ticks));
    uint64_t held = percent_since(&load.held_ns[w->index], held_ns, elapsed_ns);
    uint64_t scripted = percent_since(&load.script_ns[w->index], script_ns, elapsed_ns);
    return held > scripted ? held : scripted;
}

/* Returns the percentage of time in which an active worker waited for a CPU. Reading that costs three
 * system calls, so it is left out while only one worker is active. */
static uint64_t queued_percent(uint32_t i, uint32_t active, uint64_t elapsed_ns)
{
    uint64_t last_ns = load.queued_ns[i];
    load.queued_ns[i] = active > 1 && i < active ? cpu_queued_ns(load.threads[i]) : 0;
    if (last_ns == 0 || load.queued_ns[i] < last_ns) return 0;
    return percent_since(&last_ns, load.queued_ns[i], elapsed_ns);
}

/* Measures each worker's load as the larger of two times. CPU time omits waiting for a CPU, and
 * time in the event loop omits the kernel's socket work. */
static struct usage measure(uint32_t active, uint64_t elapsed_ns)
{
    assert(elapsed_ns > 0 && atomic_load(&load.looks));
    struct usage u = {.least = UINT64_MAX};
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct worker *w = node.workers[i];
        const struct reactor *r = &w->shard.reactor;
        uint64_t work_ns = clock_ticks_to_ns(stat_get(&r->work_ticks));
        uint64_t waited_ns = clock_ticks_to_ns(stat_get(&w->hold.waited_ticks));
        uint64_t cpu = percent_since(&load.cpu_ns[i], stat_get(&r->cpu_read_ns), elapsed_ns);
        uint64_t work = percent_since(&load.work_ns[i], work_ns, elapsed_ns);
        uint64_t waiting = percent_since(&load.waited_ns[i], waited_ns, elapsed_ns);
        u.serial += serial_percent(w, elapsed_ns);
        u.queued += queued_percent(i, active, elapsed_ns);
        uint64_t all = cpu > work ? cpu : work;
        if (i >= active) continue;
        if (waiting > all) waiting = all;
        u.work += all - waiting;
        u.waiting += waiting;
        u.useful += cpu > waiting ? cpu - waiting : 0;
        if (all > u.most) u.busiest = i;
        if (all > u.most) u.most = all;
        if (all < u.least) u.least = all;
    }
    return u;
}

static uint32_t most_active(void)
{
    return node.cpus < node.shards ? node.cpus : node.shards;
}

static enum trend trend_of(const struct usage *u, uint32_t active)
{
    uint32_t half = (active + 1) / 2;
    if (active > most_active()) return SHRINKS;
    if (active > 1 && u->useful * 100 < load.useful_of_half * GAIN_MIN &&
        u->waiting + u->queued > u->useful / 4 && u->work + u->waiting >= half * SHRINKS_AT)
        return FUTILE;
    if (active > 1 && u->work < half * SHRINKS_AT) return SHRINKS;
    if (active < most_active() && u->work >= active * (active == 1 ? FIRST_GROWS_AT : GROWS_AT))
        return GROWS;
    return u->most >= FIRST_GROWS_AT && u->least < u->most / 3 ? UNEVEN : STEADY;
}

/* Starts reassigning connections. The first one goes to worker `first`, so that a single busy
 * client stays where it is. */
static void distribute_again(uint32_t active, uint32_t first)
{
    assert(active > 0 && active <= node.shards);
    atomic_store_explicit(&node.active, active, memory_order_relaxed);
    atomic_store_explicit(&load.turn, first, memory_order_relaxed);
    atomic_fetch_add_explicit(&load.deal, 1, memory_order_release);
}

static void follow_load(uint32_t active, uint64_t now_ns)
{
    static const uint64_t lasts_ns[] = {[STEADY] = UINT64_MAX,
                                        [GROWS] = GROW_AFTER_NS,
                                        [SHRINKS] = SHRINK_AFTER_NS,
                                        [FUTILE] = SHRINK_AFTER_NS,
                                        [UNEVEN] = EVEN_OUT_AFTER_NS};
    struct usage u = measure(active, now_ns - load.looked_ns);
    enum trend trend = trend_of(&u, active);
    if (u.serial >= SERIAL_MAX && load.futile_until_ns < now_ns + SERIAL_NS)
        load.futile_until_ns = now_ns + SERIAL_NS;
    if (trend != load.trend) load.trend_ns = load.looked_ns;
    load.trend = trend;
    bool fails_trial = trend == FUTILE && now_ns < load.trial_until_ns;
    if (now_ns - load.trend_ns < (fails_trial ? GROW_AFTER_NS : lasts_ns[trend])) return;
    if (trend == GROWS && now_ns < load.futile_until_ns) return;
    if (trend == FUTILE) load.futile_until_ns = now_ns + FUTILE_NS;
    if (trend == GROWS) active = 2 * active < most_active() ? 2 * active : most_active();
    if (trend == SHRINKS || trend == FUTILE) active = (active + 1) / 2;
    while (trend == SHRINKS && trend_of(&u, active) == SHRINKS)
        active = (active + 1) / 2;
    if (trend != UNEVEN) {
        load.trial_until_ns = trend == GROWS ? now_ns + TRIAL_NS : 0;
        load.useful_of_half = trend == GROWS ? u.useful : (active + 1) / 2 * FIRST_GROWS_AT;
    }
    load.trend = STEADY;
    distribute_again(active, u.busiest);
}

COLD static void look(struct worker *w, uint64_t now_ns)
{
    if (atomic_exchange_explicit(&load.looks, true, memory_order_acquire)) return;
    uint32_t active = atomic_load_explicit(&node.active, memory_order_relaxed);
    if (now_ns >= load.due_ns) {
        load.due_ns = now_ns + (config.threads == THREADS_SHUFFLE ? SHUFFLE_NS : LOOK_NS);
        if (config.threads == THREADS_SHUFFLE)
            distribute_again(1 + (uint32_t)rng_below(&w->shard.rng, node.shards), w->index + 1);
        else if (config.threads == THREADS_LOAD && !node_loading())
            follow_load(active, now_ns);
        else if (config.threads == THREADS_ALL && active < node.shards)
            distribute_again(node.shards, 0);
        load.looked_ns = now_ns;
    }
    atomic_store_explicit(&load.looks, false, memory_order_release);
}

/* ---- Moving connections between workers */

#define PASSING (CONN_READY | CONN_DIRTY | CONN_SENDING | CONN_COMMITS | CONN_RECV_PAUSED)

struct leaving { /* The per-connection state of a connection that may move to another worker. */
    struct leaving *next;
    struct conn *conn;
    uint64_t since_ns; /* When `to` was chosen; 0 before that. */
    uint32_t to, passes;
};

void balance_offer(struct conn *c)
{
    assert_slow(!(c->flags & CONN_CLOSING));
    if (c->module[CONN_MODULE(balance)] != NULL) return;
    struct leaving *l = c->module[CONN_MODULE(balance)] = mem_alloc(MEM_CONN, sizeof *l);
    *l = (struct leaving){.next = c->worker->leaving, .conn = c};
    c->worker->leaving = l;
}

/* Takes a connection off its worker's list, and returns it. */
static struct conn *unlink_leaving(struct leaving **link)
{
    struct leaving *l = *link;
    struct conn *c = l->conn;
    *link = l->next;
    c->module[CONN_MODULE(balance)] = NULL;
    mem_free(MEM_CONN, l, sizeof *l);
    return c;
}

static void conn_closed(struct conn *c)
{
    if (c->module[CONN_MODULE(balance)] == NULL) return;
    struct leaving **link = &c->worker->leaving;
    while ((*link)->conn != c)
        link = &(*link)->next;
    (void)unlink_leaving(link);
}

static bool is_at_rest(const struct conn *c)
{
    return !(c->flags & PASSING) && c->waits == 0 && c->pends_count == 0 && c->due == 0 &&
           conn_output_bytes(c) == 0 && c->marks == NULL;
}

/* True if c can move to another worker: only its worker's table refers to it, now or once it is
 * idle. */
static bool may_move(struct conn *c)
{
    const uint32_t harmless = CONN_UNIX | CONN_TLS | CONN_MULTI | CONN_INSPECTED | CONN_ONLY_BOUND |
                              CONN_LOCAL | CONN_OFFLOADS;
    if (c->pinned || (c->flags & ~(harmless | PASSING)) || c->worker->stage != WORKER_RUNS ||
        (c->waits & ~(uint32_t)(WAIT_TURN | WAIT_ORDER)))
        return false;
    struct conn_traits t = conn_traits(c);
    if (t.monitor || t.replica || t.change_feed || t.tracks || t.subscriber) return false;
    return !is_at_rest(c) || modules_let_move(c);
}

/* Picks the connection's new worker. Returns false if it stays. */
static bool set_out(struct worker *w, struct leaving *l)
{
    assert_slow(l->conn->worker == w && l->since_ns == 0);
    uint32_t active = atomic_load_explicit(&node.active, memory_order_relaxed);
    l->conn->deal = w->deal;
    if (!may_move(l->conn)) return false;
    l->to = atomic_fetch_add(&load.turn, 1) % active;
    l->since_ns = w->shard.reactor.mono_ns;
    return l->to != w->index;
}

/* Advances the pending moves of connections. Returns the mask of the workers to which a connection
 * can move now. */
static uint64_t sort_out(struct worker *w)
{
    struct io *io = w->shard.io;
    uint64_t targets = 0;
    for (struct leaving **link = &w->leaving, *l; (l = *link) != NULL;) {
        struct conn *c = l->conn;
        bool goes = l->since_ns == 0 ? set_out(w, l) : may_move(c);
        if (!goes ||
            (++l->passes >= LEAVE_PASSES && w->shard.reactor.mono_ns - l->since_ns > LEAVE_NS)) {
            (void)unlink_leaving(link);
            if (!(c->flags & CONN_RECV_PAUSED)) io_stream_resume(c->io, &c->stream);
            continue;
        }
        if (is_at_rest(c) && io->ops->stream_is_still(io, &c->stream))
            targets |= shard_bit(l->to);
        else
            io_stream_pause(io, &c->stream);
        link = &l->next;
    }
    return targets;
}

/* Moves the idle connections whose target is worker `to`. They are checked again, because other
 * threads may have written to them or closed them while we waited for the token. */
static void move_all(struct worker *w, struct worker *to)
{
    assert(to != w && worker_is_held(to));
    struct io *io = w->shard.io;
    for (struct leaving **link = &w->leaving, *l; (l = *link) != NULL;) {
        if (l->since_ns == 0 || l->to != to->index || !is_at_rest(l->conn) || !may_move(l->conn) ||
            !io->ops->stream_is_still(io, &l->conn->stream)) {
            link = &l->next;
            continue;
        }
        struct conn *c = unlink_leaving(link);
        io->ops->stream_detach(io, &c->stream);
        conn__move(c, to);
        stat_bump(&w->moved, 1);
    }
}

COLD static void send_off(struct worker *w)
{
    assert(worker_is_self(w) && w->borrowed == 0);
    uint64_t targets = sort_out(w);
    EACH_SHARD (i, atomic_load(&node.asking) == 0 ? targets : 0) {
        struct worker *to = node.workers[i];
        if (hold_begin(w, shard_bit(i)) != HOLD_TAKEN) return;
        if (atomic_load(&node.asking) == 0 && to->stage == WORKER_RUNS) move_all(w, to);
        to->deal = atomic_load_explicit(&load.deal, memory_order_acquire);
        hold_end(w);
        borrow__give_back(w);
        reactor_wake(&to->shard.reactor);
    }
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static void begin_iteration(struct worker *w)
{
    uint64_t now_ns = w->shard.reactor.mono_ns;
    if (unlikely(now_ns >= atomic_load_explicit(&load.due_ns, memory_order_relaxed)))
        look(w, now_ns);
    w->deal = atomic_load_explicit(&load.deal, memory_order_acquire);
    if (unlikely(w->leaving != NULL)) send_off(w);
}

static bool pending(const struct worker *w)
{
    return w->leaving != NULL;
}

static void try_again(struct conn *c, void *unused)
{
    (void)unused;
    c->deal = c->worker->deal - 1;
}

/* On a worker that should be asleep, retries moving away the connections that could not move
 * earlier. */
static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index >= atomic_load_explicit(&node.active, memory_order_relaxed))
        worker_each_conn(w, try_again, NULL);
}

static bool lets_move(struct conn *c)
{
    (void)c;
    return true;
}

static bool open_module(struct worker *w)
{
    load.threads[w->index] = gettid();
    return true;
}

static bool has_several_shards;

static bool init(void)
{
    has_several_shards = node.shards > 1;
    node.active = config.threads == THREADS_LOAD ? 1 : node.shards;
    return true;
}

const struct worker_module balance_module = {.only_if = &has_several_shards,
                                             .init = init,
                                             .open = open_module,
                                             .iteration_begin = begin_iteration,
                                             .pending = pending,
                                             .cron = cron,
                                             .conn_closed = conn_closed,
                                             .conn_may_move = lets_move};
