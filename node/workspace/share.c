/* Limits a workspace's share of CPU time while another workspace is active too. A workspace that
 * is alone may use all of it.
 *
 * A slow command is charged by the shard that ran it, and the workspace's next requests wait
 * until its share has paid that off. For fast commands, a worker runs only ITERATION_COMMANDS per
 * workspace and loop iteration. Waiting connections queue on their worker. */
#include "node/admin/slowlog.h"
#include "node/dispatch/dispatch.h"
#include "node/workspace/workspace_priv.h"

#define MS_NS UINT64_C(1000000)
#define SLOW_NS 100000u /* A faster command is not charged. */
#define CREDIT_NS MS_NS
#define DEBT_NS_MAX (15000 * MS_NS)
/* A workspace counts as active for this long after its last request. */
#define ACTIVE_NS (1000 * MS_NS)
#define ITERATION_COMMANDS 96u
/* Limits the pending input of the connections that one loop iteration resumes. */
#define ITERATION_BYTES (8u << 10)

uint32_t workspace__time_share;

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
}

static bool has_neighbour(const struct workspace_totals *totals, uint64_t at_ns)
{
    for (uint32_t i = 0; i < COUNT_OF(recent) && workspace__time_share < 100; i++)
        if (recent[i].who != totals && recent[i].who != NULL && recent[i].at_ns + ACTIVE_NS > at_ns)
            return true;
    return false;
}

/* ---- Charging a workspace for time, on the shard that ran the command */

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

static void charge(struct shard *s, const struct request *rq, uint64_t ns)
{
    if (ns < SLOW_NS) return;
    uint64_t cpu_ns = cpu_within(ns), now_ns = clock_mono_ns(s->reactor.clock);
    const struct workspace *ws =
        rq->access & ACCESS_SCOPED ? workspace_find(s, scope_of_request(s, rq)) : NULL;
    if (ws == NULL || !has_neighbour(ws->totals, now_ns - ns)) return;
    uint64_t cost_ns = cpu_ns * 100 / workspace__time_share / (ws->def.spread ? s->count : 1);
    uint64_t until_ns = ws->totals->paid_until_ns, next_ns;
    do {
        next_ns = (until_ns > now_ns - ns ? until_ns : now_ns - ns) + cost_ns;
        if (next_ns > now_ns + DEBT_NS_MAX) next_ns = now_ns + DEBT_NS_MAX;
    } while (!atomic_compare_exchange_weak(&ws->totals->paid_until_ns, &until_ns, next_ns));
}

void workspace__begin_charging(void)
{
    slowlog_tell_from(SLOW_NS, charge);
}

/* ---- Delaying a workspace's requests, on the connection's worker */

static bool is_in_debt(const struct workspace *ws, uint64_t now_ns)
{
    return ws->totals->paid_until_ns > now_ns + CREDIT_NS;
}

bool workspace__has_turn(struct conn *c, struct workspace *ws)
{
    struct worker *w = c->worker;
    struct reactor *r = &w->shard.reactor;
    note_request(ws->totals, r->mono_ns);
    if (ws->pass != r->turns) ws->iteration_commands = 0;
    ws->pass = r->turns;
    if (!is_in_debt(ws, r->mono_ns) &&
        (++ws->iteration_commands <= ITERATION_COMMANDS || !has_neighbour(ws->totals, r->mono_ns)))
        return true;
    struct workspace_worker *own = part_state(w, workspace);
    struct binding *b = workspace__binding(c);
    workspace__come_again(c);
    if (!b->waits_for_turn) buf_add(&own->waiting, &c, sizeof(struct conn *));
    b->waits_for_turn = true;
    task_wake(&r->tasks, &own->turns);
    return false;
}

static struct conn **waiting_of(const struct workspace_worker *own, size_t *count_out)
{
    *count_out = own->waiting.len / sizeof(struct conn *);
    return (struct conn **)(void *)own->waiting.data;
}

/* Resumes the waiting connections whose workspaces are out of debt, oldest first. */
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
        conn_unblock(c, CONN_WAIT_ORDER);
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
    struct conn **waiting = waiting_of(part_state(c->worker, workspace), &count);
    for (size_t i = 0; i < count && workspace__binding(c)->waits_for_turn; i++)
        if (waiting[i] == c) waiting[i] = NULL;
}
