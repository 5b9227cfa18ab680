/* Limits a workspace's share of CPU time while another workspace is active too. A workspace that is
 * alone may use all of it, apart from its recesses (node/requests/dispatch/recess.h).
 *
 * Fast commands take turns: a worker runs a workspace's commands for only TURN_NS per loop
 * iteration, and its background tasks for one slice.
 *
 * A slow command or a large transfer cannot be interrupted. This file calls it a "hold", because it
 * holds up the thread. After each hold, the workspace's next requests wait for the longer of two
 * times. The first is the time in which the workspace's share of CPU covers the hold. The second is
 * the time in which other workspaces make TRIPS_PER_DELAY round trips for each one that the hold
 * has probably delayed, which keeps holds out of their 99th percentile. The second wait would
 * starve ordinary scripts and searches, so by default only long holds cause it. Waiting connections
 * queue on their worker. */
#include "node/access/workspace/workspace_priv.h"
#include "node/operator/admin/slowlog.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/recess.h"
#include "shard/base/limits.h"
#include "shard/rt/brief.h"

#define MS_NS UINT64_C(1000000)
#define SLOW_NS 100000u /* A command faster than this is not charged to the workspace. */
#define CREDIT_NS MS_NS
#define DEBT_NS_MAX (15000 * MS_NS)
/* A workspace counts as active for this long after its last request. */
#define ACTIVE_NS (1000 * MS_NS)
#define ITERATION_COMMANDS 96u
#define TURN_NS 30000u
/* Limits the pending input of the connections that one loop iteration resumes. */
#define ITERATION_BYTES (8u << 10)

#define LONG_NS (5 * MS_NS)
#define STALL_NS (20 * MS_NS) /* So long a hold is charged for each shard that it holds. */
#define LONG_BYTES 1000000u
#define TRIPS_PER_DELAY 200.0
/* The longest pause that a workspace gets for each round trip of others that it has delayed. */
#define PAUSE_NS_MAX (120 * MS_NS)
/* Slow commands and transfers that take less than 1/FREE_ONE_IN of the time cause no pause. Up to
 * FREE_BURST_NS of unused allowance can be saved up. */
#define FREE_ONE_IN 200u
#define FREE_BURST_NS (2 * MS_NS)
#define WINDOW_NS (128 * MS_NS)
/* A connection that moves this many bytes between two requests is charged like a slow command. */
#define TRANSFER_BYTES_MIN (64u << 10)
#define TRANSFER_BYTES_PER_NS 2u
/* A large transfer counts as one delay of other clients for each part of this size. */
#define TRANSFER_PART_BYTES (1u << 20)

uint32_t workspace__time_share;
uint32_t workspace__pauses_after;

/* The last two workspaces that sent a request, with times accurate to 10 ms. The pointers are
 * only compared. */
static struct {
    const struct workspace_totals *_Atomic who;
    _Atomic uint64_t at_ns;
} recent[2];

static void note_request(const struct workspace_totals *totals, uint64_t now_ns)
{
    uint32_t i = recent[0].who == totals   ? 0
                 : recent[1].who == totals ? 1
                                           : recent[1].at_ns < recent[0].at_ns;
    if (recent[i].at_ns + 10 * MS_NS > now_ns) return;
    recent[i].who = totals;
    recent[i].at_ns = now_ns;
    if (recent[!i].who != NULL && workspace__time_share < 100)
        reactors_keep_brief(recent[!i].at_ns + ACTIVE_NS);
}

static bool has_neighbour(const struct workspace_totals *totals, uint64_t at_ns)
{
    for (uint32_t i = 0; i < COUNT_OF(recent) && workspace__time_share < 100; i++)
        if (recent[i].who != totals && recent[i].who != NULL && recent[i].at_ns + ACTIVE_NS > at_ns)
            return true;
    return false;
}

/* A neighbour that has been idle may return at any moment. */
bool workspace__shares_time(void)
{
    return workspace__time_share < 100 && recent[0].who != NULL && recent[1].who != NULL;
}

/* ---- Measuring the rate of round trips. A pipeline counts once per turn. Threads may race, and
 * lose a few counts. */

static struct trip_meter all_trips;

static void meter_add(struct trip_meter *m, uint64_t now_ns, uint32_t trips)
{
    uint64_t window = now_ns / WINDOW_NS, last = m->window;
    if (window > last && atomic_compare_exchange_strong(&m->window, &last, window)) {
        uint32_t counted = atomic_exchange(&m->now, 0);
        m->before = window == last + 1 ? counted : 0;
    }
    m->now += trips;
}

/* Returns the round trips per nanosecond during the last WINDOW_NS. */
static double meter_rate(const struct trip_meter *m, uint64_t now_ns)
{
    uint64_t window = now_ns / WINDOW_NS, last = m->window;
    double rest = 1 - (double)(now_ns % WINDOW_NS) / WINDOW_NS;
    if (window > last + 1) return 0;
    return (window > last ? m->now * rest : m->now + m->before * rest) / WINDOW_NS;
}

static void count_trip(struct workspace *ws, uint64_t now_ns)
{
    if (++ws->unmetered_trips < 64 && now_ns < ws->metered_ns + 5 * MS_NS) return;
    meter_add(&ws->totals->trips, now_ns, ws->unmetered_trips);
    meter_add(&all_trips, now_ns, ws->unmetered_trips);
    ws->unmetered_trips = 0;
    ws->metered_ns = now_ns;
}

/* ---- Charging a workspace for its slow commands and large transfers */

struct hold_time {
    uint64_t begin_ns, end_ns, cpu_ns;
    /* The number of uninterrupted parts of the work. Each delays a waiting client at most once. */
    double parts;
    bool is_long;
    uint32_t shards; /* How many shards it is charged for. */
};

/* Advances *until_ns by cost_ns, counting from begin_ns if that is later, and caps it at most_ns.
 * Returns the new value. */
static uint64_t add_debt(_Atomic uint64_t *until_ns, uint64_t begin_ns, uint64_t cost_ns,
                         uint64_t most_ns)
{
    uint64_t was_ns = *until_ns, next_ns;
    do {
        next_ns = (was_ns > begin_ns ? was_ns : begin_ns) + cost_ns;
        if (next_ns > most_ns) next_ns = most_ns;
    } while (!atomic_compare_exchange_weak(until_ns, &was_ns, next_ns));
    return next_ns;
}

static uint64_t pause_after(struct workspace_totals *totals, struct hold_time h)
{
    const uint64_t burst_ns = FREE_BURST_NS * FREE_ONE_IN;
    if (workspace__pauses_after < (h.is_long ? PAUSE_AFTER_LONG : PAUSE_AFTER_ALL) ||
        add_debt(&totals->free_until_ns, h.end_ns, h.cpu_ns * FREE_ONE_IN,
                 h.end_ns + 2 * burst_ns) <= h.end_ns + burst_ns)
        return 0;
    double rate = meter_rate(&all_trips, h.begin_ns) - meter_rate(&totals->trips, h.begin_ns);
    if (rate <= 0) return 0;
    double delayed = rate * (double)h.cpu_ns, each_ns = TRIPS_PER_DELAY / rate;
    return (uint64_t)((delayed < h.parts ? delayed : h.parts) *
                      (each_ns < PAUSE_NS_MAX ? each_ns : PAUSE_NS_MAX));
}

__attribute__((noinline)) static void charge_hold(const struct shard *s, const struct workspace *ws,
                                                  struct hold_time h)
{
    if (!has_neighbour(ws->totals, h.begin_ns)) return;
    uint64_t share_ns = h.cpu_ns * 100 / workspace__time_share;
    if (ws->def.spread) share_ns = share_ns * h.shards / s->count;
    uint64_t pause_ns = pause_after(ws->totals, h);
    if (pause_ns > 0) pause_ns += h.end_ns - h.begin_ns;
    (void)add_debt(&ws->totals->paid_until_ns, h.begin_ns,
                   share_ns > pause_ns ? share_ns : pause_ns, h.end_ns + DEBT_NS_MAX);
}

/* Charges the workspace for the bytes that c has received and sent since its last request, if there
 * were many. */
static void charge_transfer(struct conn *c, const struct workspace *ws, uint64_t now_ns)
{
    struct binding *b = workspace__binding(c);
    uint64_t traffic = workspace__traffic(c), bytes = traffic - b->traffic;
    bool is_large = traffic > b->traffic && bytes >= TRANSFER_BYTES_MIN;
    b->traffic = traffic;
    if (unlikely(is_large))
        charge_hold(&c->worker->shard, ws,
                    (struct hold_time){now_ns, now_ns, bytes / TRANSFER_BYTES_PER_NS,
                                       1 + (double)bytes / TRANSFER_PART_BYTES, bytes >= LONG_BYTES,
                                       1});
}

static struct bytes scope_of_request(struct shard *s, const struct request *rq)
{
    enum cmd_workspace rule = rq->spec->workspace;
    if (rule == IN_WS_AS_SENT) return workspace__caller_scope();
    if (rq->argc < 2) return BYTES_LIT("");
    if (rule == IN_WS_FIRST || rule == IN_WS_SORT) return scope_of(rq->argv[1]);
    if (rule != IN_WS_KEYS) return scope_of(rq->argv[rq->argc - 1]);
    struct arena_mark mark = arena_mark(&s->scratch);
    uint32_t *at = arena_alloc(&s->scratch, rq->argc * sizeof *at);
    struct bytes scope = spec_key_positions(rq->spec, rq->argv, rq->argc, at) > 0
                             ? scope_of(rq->argv[at[0]])
                             : BYTES_LIT("");
    arena_rewind(&s->scratch, mark);
    return scope;
}

/* Caps a duration at the thread's CPU time since the last slow command, so that a workspace does
 * not pay for time in which the thread was preempted. */
static uint64_t cpu_within(uint64_t ns)
{
    static _Thread_local uint64_t before_ns;
    uint64_t now_ns = clock_thread_cpu_ns(), used_ns = now_ns - before_ns;
    before_ns = now_ns;
    return used_ns < ns ? used_ns : ns;
}

/* A script is one hold. If its calls were charged, it would count as many short ones. */
static bool is_call_of_script(void)
{
    EACH_SHARD (i, worker_holds(worker_self()))
        if (node.workers[i]->shard.run.in_script) return true;
    return false;
}

void workspace_charge_time(struct shard *s, const struct request *rq, uint64_t ns)
{
    if (ns < SLOW_NS || is_call_of_script()) return;
    uint64_t cpu_ns = cpu_within(ns), now_ns = clock_mono_ns(s->reactor.clock);
    const struct workspace *ws =
        rq->access & ACCESS_SCOPED ? workspace_find(s, scope_of_request(s, rq)) : NULL;
    if (ws == NULL) return;
    /* A search runs in slices and so never blocks the thread for long, unless a transaction holds
     * the shards for it. */
    bool blocks = !ask_is_query(rq->spec) || workers_are_paused();
    bool is_long = blocks && cpu_ns >= LONG_NS;
    uint32_t shards =
        is_long && ns >= STALL_NS ? (uint32_t)__builtin_popcountll(worker_holds(worker_self())) : 1;
    if (blocks) recess_count_time(ws->totals->tenant, is_long ? ns : cpu_ns);
    charge_hold(s, ws, (struct hold_time){now_ns - ns, now_ns, cpu_ns, 1, is_long, shards});
}

void workspace__begin_charging(void)
{
    slowlog_report_from(SLOW_NS, workspace_charge_time);
}

/* ---- Delaying a workspace's requests, on the connection's worker */

static bool is_in_debt(const struct workspace *ws, uint64_t now_ns)
{
    return ws->totals->paid_until_ns > now_ns + CREDIT_NS || recess_is_on(ws->totals->tenant);
}

static bool is_within_turn(const struct shard *s, struct workspace *ws)
{
    if (ws->pass != s->reactor.turns) {
        ws->pass = s->reactor.turns;
        ws->iteration_commands = 0;
        ws->turn_ticks = s->ticks;
    }
    if (++ws->iteration_commands == 1 || !workspace__shares_time()) return true;
    uint64_t used_ns = clock_ticks_to_ns(s->ticks - ws->turn_ticks);
    if (!has_neighbour(ws->totals, s->reactor.mono_ns)) return used_ns < LONG_NS;
    return ws->iteration_commands <= ITERATION_COMMANDS && used_ns < TURN_NS;
}

__attribute__((flatten)) bool workspace__has_turn(struct conn *c, struct workspace *ws)
{
    struct worker *w = c->worker;
    struct reactor *r = &w->shard.reactor;
    struct binding *b = workspace__binding(c);
    note_request(ws->totals, r->mono_ns);
    /* A request that has arrived is charged for its transfer before it runs, but waits only for
     * earlier charges. */
    bool has_turn = !is_in_debt(ws, r->mono_ns) && is_within_turn(&w->shard, ws);
    if (has_turn) {
        charge_transfer(c, ws, r->mono_ns);
        if (b->pass != r->turns) count_trip(ws, r->mono_ns);
        b->pass = r->turns;
        return true;
    }
    workspace_await_turn(c);
    return false;
}

bool workspace_owes_time(const struct conn *c)
{
    const struct shard *s = &c->worker->shard;
    const struct workspace *ws =
        workspace_is_bound(c) ? workspace_find(s, workspace_scope(c)) : NULL;
    if (ws == NULL) return false;
    note_request(ws->totals, s->reactor.mono_ns);
    return is_in_debt(ws, s->reactor.mono_ns);
}

__attribute__((noinline)) void workspace_await_turn(struct conn *c)
{
    struct workspace_worker *own = module_state(c->worker, workspace);
    conn_postpone(c, WAIT_ORDER);
    if (!workspace__binding(c)->waits_for_turn) buf_add(&own->waiting, &c, sizeof(struct conn *));
    workspace__binding(c)->waits_for_turn = true;
    task_wake(&c->worker->shard.reactor.tasks, &own->turns);
}

static struct conn **waiting_of(const struct workspace_worker *own, size_t *count_out)
{
    *count_out = own->waiting.len / sizeof(struct conn *);
    return (struct conn **)(void *)own->waiting.data;
}

/* Resumes the waiting connections whose workspaces have waited off their charges, oldest first. */
bool workspace__give_turns(struct task *t, uint32_t budget_us)
{
    struct workspace_worker *own = container_of(t, struct workspace_worker, turns);
    struct reactor *r = &own->shard->reactor;
    size_t count, kept = 0, bytes = 0;
    struct conn **waiting = waiting_of(own, &count);
    bool more = false;
    (void)budget_us;
    for (size_t i = 0; i < count; i++) {
        struct conn *c = waiting[i];
        if (c == NULL) continue;
        const struct workspace *ws =
            bytes < ITERATION_BYTES ? workspace_find(own->shard, workspace_scope(c)) : NULL;
        if (bytes >= ITERATION_BYTES || (ws != NULL && is_in_debt(ws, r->mono_ns))) {
            more |= bytes >= ITERATION_BYTES;
            waiting[kept++] = c;
            continue;
        }
        bytes += conn_input(c).len;
        c->active_ms = reactor_now_ms(r);
        workspace__binding(c)->waits_for_turn = false;
        /* Limit parsing to one turn's worth of requests. Any further ones would be postponed and
         * parsed again. */
        c->iteration_commands = ITERATION_CONN_COMMANDS_MAX - ITERATION_COMMANDS - 1;
        conn_resume(c, WAIT_ORDER);
    }
    own->waiting.len = kept * sizeof(struct conn *);
    if (kept > 0 && !timer_armed(&own->turn_timer)) reactor_arm(r, &own->turn_timer, 1);
    return more;
}

void workspace__on_turn_timer(struct timer *t)
{
    struct workspace_worker *own = container_of(t, struct workspace_worker, turn_timer);
    task_wake(&own->shard->reactor.tasks, &own->turns);
}

void workspace__stop_waiting(struct conn *c)
{
    size_t count;
    struct conn **waiting = waiting_of(module_state(c->worker, workspace), &count);
    for (size_t i = 0; i < count && workspace__binding(c)->waits_for_turn; i++)
        if (waiting[i] == c) waiting[i] = NULL;
}
