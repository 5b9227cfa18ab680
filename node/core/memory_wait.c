/* Each worker keeps the tickets of its connections that stand in a line. It resumes those that may go
 * on, and ends the turn of one that has given its memory back.
 *
 * Once a second, all workers look for victims: connections and cursors whose account is in debt. Each
 * publishes the size of its largest, and a moment later closes those that are about as large as the
 * largest of the node. */
#include "node/core/memory_wait.h"

#include "engines/search/aggregate/cursors.h"
#include "node/core/conn_priv.h"
#include "node/core/worker.h"
#include "shard/base/log.h"
#include "shard/base/minmax.h"

#define POLL_MS 4
#define VERDICT_MS 20 /* The crons of all workers fire on the same whole second. */
/* A connection of a workspace that is over its limit goes before any other, whatever their sizes. */
#define OWN_DEBT_WEIGHT (UINT64_C(1) << 48)

struct place {
    struct account_ticket ticket;
    struct place *next; /* In the worker's list, oldest first. */
    struct worker *worker;
    struct conn *conn; /* NULL once it has closed. */
    size_t wanted_bytes;
    bool has_turn;
    uint64_t commands_at_turn;
};

struct memory_wait { /* Per-worker state. */
    struct place *places, **tail;
    struct timer poll, verdict;
    struct worker *worker;
    _Atomic uint64_t heaviest;
};

static struct memory_wait *state_of(const struct worker *w)
{
    return module_state(w, memory_wait);
}

static struct place *place_of(const struct conn *c)
{
    return c->module[CONN_MODULE(memory_wait)];
}

/* ---- Waiting */

static void wake(struct account_ticket *t)
{
    reactor_wake(&container_of(t, struct place, ticket)->worker->shard.reactor);
}

static struct place *take_place(struct conn *c)
{
    if (place_of(c) != NULL) return place_of(c);
    struct memory_wait *s = state_of(c->worker);
    struct place *p = c->module[CONN_MODULE(memory_wait)] = mem_alloc(MEM_NODE, sizeof *p);
    *p = (struct place){.ticket = {.id = c->id, .wake = wake}, .worker = c->worker, .conn = c};
    *s->tail = p;
    s->tail = &p->next;
    module_use(MODULE_memory_wait);
    if (!timer_armed(&s->poll)) reactor_arm(&c->worker->shard.reactor, &s->poll, POLL_MS);
    return p;
}

/* True within a batch, if c's requests so far have left no memory worth waiting for. */
static bool runs_lightly(const struct conn *c)
{
    return c->iteration_commands > 0 && c->pends_count == 0 &&
           conn_output_bytes(c) <= SMALL_OUTPUT_BYTES;
}

/* While others wait, a turn is for one request, one MULTI, or one batch of light requests. */
static bool is_turn_over(const struct place *p)
{
    const struct conn *c = p->conn;
    return p->has_turn && c->commands != p->commands_at_turn && !(c->flags & CONN_MULTI) &&
           !runs_lightly(c) && account_has_waiters(&p->ticket);
}

static bool admit(struct place *p, size_t more)
{
    if (!account_admit(&p->ticket, p->conn->unread.tenant, more)) {
        p->wanted_bytes = more;
        conn_wait(p->conn, WAIT_MEMORY);
        return false;
    }
    if (!p->has_turn) p->commands_at_turn = p->conn->commands;
    p->has_turn = account_is_first(&p->ticket);
    return true;
}

bool memory_wait__admits(struct conn *c, size_t more)
{
    struct place *p = take_place(c);
    if (!is_turn_over(p) || !account_is_full(c->unread.tenant, more)) return admit(p, more);
    p->wanted_bytes = more;
    conn_wait(c, WAIT_MEMORY);
    return false;
}

bool memory_wait_admits_resend(struct conn *c)
{
    return likely(!account_is_full(c->unread.tenant, 0)) || admit(take_place(c), 0);
}

bool memory_wait_has_turn(const struct conn *c)
{
    return place_of(c) != NULL && place_of(c)->has_turn;
}

static bool runs_elsewhere(const struct conn *c)
{
    return c->module[CONN_MODULE(proxy)] != NULL && conn_traits(c).runs_elsewhere;
}

/* A request that waits for another client must not keep that client waiting. Nor may a forwarded one
 * keep its peer waiting, which can stand in the same line, or behind a client that waits for this node. */
static bool uses_turn(const struct place *p)
{
    const struct conn *c = p->conn;
    if (conn_output_bytes(c) - c->held_bytes > SMALL_OUTPUT_BYTES) return true;
    if ((c->waits & (WAIT_BLOCKED | WAIT_PAUSE)) || runs_elsewhere(c)) return false;
    if (c->pends_count > 0) return true;
    bool has_input = max_u64(c->parser.bytes_wanted, conn_input(c).len) > SMALL_OUTPUT_BYTES;
    return !is_turn_over(p) && ((c->flags & (CONN_READY | CONN_MULTI)) || has_input);
}

static void resume(struct conn *c)
{
    conn_resume(c, WAIT_MEMORY);
    if (c->returned_count > 0) conn__resend(c);
    /* An unfinished request takes its memory now, so that the next one finds it taken. */
    if (!(c->flags & CONN_CLOSING)) conn__throttle(c);
}

/* Returns false if the connection no longer needs its place. */
static bool look_after(struct place *p)
{
    struct conn *c = p->conn;
    if (p->has_turn && !uses_turn(p)) {
        account_leave(&p->ticket);
        p->has_turn = false;
    }
    /* Its client may have to write the rest of a pipeline before it reads. */
    if (p->has_turn && (c->flags & CONN_SENDING) && (c->flags & CONN_RECV_PAUSED))
        conn__throttle(c);
    if (!(c->waits & WAIT_MEMORY))
        return p->has_turn || (p->ticket.line != NULL && (c->flags & CONN_READY));
    bool has_new_turn = account_is_first(&p->ticket) && !is_turn_over(p);
    if (has_new_turn || p->ticket.line == NULL ||
        !account_is_full(c->unread.tenant, p->wanted_bytes))
        resume(c);
    return true;
}

static void go_on(struct worker *w)
{
    struct memory_wait *s = state_of(w);
    if (likely(s->places == NULL)) return;
    headroom_watch(w->shard.reactor.mono_ns);
    struct place **link = &s->places;
    for (struct place *p; (p = *link) != NULL;) {
        if (p->conn != NULL && look_after(p)) {
            link = &p->next;
            continue;
        }
        account_leave(&p->ticket);
        if (p->conn != NULL) p->conn->module[CONN_MODULE(memory_wait)] = NULL;
        *link = p->next;
        mem_free(MEM_NODE, p, sizeof *p);
    }
    s->tail = link;
}

/* A whole line would wait while the thread of its first sleeps, at the beginning or end of a turn. */
static bool must_go_on(const struct worker *w)
{
    for (const struct place *p = state_of(w)->places; p != NULL; p = p->next)
        if (account_is_first(&p->ticket) && !(p->has_turn && uses_turn(p))) return true;
    return false;
}

/* Memory is freed on all threads, and none of them reports it. */
static void poll_again(struct timer *t)
{
    struct memory_wait *s = container_of(t, struct memory_wait, poll);
    if (s->places != NULL) reactor_arm(&s->worker->shard.reactor, t, POLL_MS);
}

static void conn_closed(struct conn *c)
{
    struct place *p = place_of(c);
    if (p == NULL) return;
    account_leave(&p->ticket);
    p->conn = NULL;
    c->module[CONN_MODULE(memory_wait)] = NULL;
}

/* ---- Victims */

static uint64_t weigh(uint64_t tenant, size_t bytes)
{
    enum account_debt debt = account_debt(tenant);
    if (debt == DEBT_NONE || bytes <= SMALL_OUTPUT_BYTES) return 0;
    return bytes + (debt == DEBT_OWN ? OWN_DEBT_WEIGHT : 0);
}

static bool holds_up_line(const struct conn *c)
{
    return place_of(c) != NULL && account_holds_up_line(&place_of(c)->ticket);
}

/* A client whose requests wait for the node, such as for their turn or for the WAL, is silent but not idle. */
static bool is_idle(const struct conn *c, const struct conn_traits *t)
{
    bool is_blocked = (c->waits & (WAIT_BLOCKED | WAIT_PAUSE)) || t->blocks_elsewhere;
    if (!is_blocked && (c->waits != 0 || (c->flags & CONN_READY))) return false;
    return reactor_now_ms(&c->worker->shard.reactor) - c->active_ms >= STOPPED_READING_MS;
}

/* The input of a connection that waits for memory is not its fault, and one that keeps reading or sending
 * frees its memory by itself. Replicas and change feeds have limits of their own. */
static uint64_t weight_of(const struct conn *c)
{
    if (likely(account_debt(c->unread.tenant) == DEBT_NONE) || (c->flags & CONN_DISMISSED))
        return 0;
    struct conn_traits t = conn_traits(c);
    bool is_stuck = (c->flags & CONN_SENDING) ? !conn_is_read(c) : is_idle(c, &t);
    if (!holds_up_line(c) && (!is_stuck || t.replica || t.change_feed)) return 0;
    size_t input = (c->waits & WAIT_MEMORY) || conn_input(c).len == 0 ? 0 : c->in.cap;
    size_t bytes = conn_output_bytes(c) + input + multi_bytes(c) + t.names_bytes +
                   (c->relay != NULL ? c->relay->held_bytes : 0);
    return weigh(c->unread.tenant, holds_up_line(c) ? bytes + SMALL_OUTPUT_BYTES + 1 : bytes);
}

static void note_weight(struct conn *c, void *heaviest)
{
    *(uint64_t *)heaviest = max_u64(*(uint64_t *)heaviest, weight_of(c));
}

static bool note_cursor(void *heaviest, uint64_t tenant, size_t bytes)
{
    *(uint64_t *)heaviest = max_u64(*(uint64_t *)heaviest, weigh(tenant, bytes));
    return false;
}

static void cron(struct worker *w, int64_t now_ms)
{
    uint64_t heaviest = 0;
    (void)now_ms;
    worker_each_conn(w, note_weight, &heaviest);
    if (w->index == 0) search_end_cursors_if(note_cursor, &heaviest);
    state_of(w)->heaviest = heaviest;
    if (heaviest > 0) reactor_arm(&w->shard.reactor, &state_of(w)->verdict, VERDICT_MS);
}

static void close_if_heavy(struct conn *c, void *least)
{
    if (weight_of(c) <= *(uint64_t *)least) return;
    log_warning("net",
                "closing client id=%llu{client_id} addr=%s{peer}: it holds %zu{bytes} bytes, and "
                "other requests wait for that memory",
                (unsigned long long)c->id, c->peer, conn_memory_bytes(c));
    conn_dismiss(c);
}

static bool is_cursor_heavy(void *least, uint64_t tenant, size_t bytes)
{
    return weigh(tenant, bytes) > *(uint64_t *)least;
}

/* The first of a line goes last, because its end also ends the stall. */
static void close_unless_first(struct conn *c, void *least)
{
    if (!holds_up_line(c)) close_if_heavy(c, least);
}

static void give_verdict(struct timer *t)
{
    struct worker *w = container_of(t, struct memory_wait, verdict)->worker;
    uint64_t heaviest = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        heaviest = max_u64(heaviest, state_of(node.workers[i])->heaviest);
    uint64_t least = heaviest - heaviest % OWN_DEBT_WEIGHT / 2;
    if (w->index == 0) search_end_cursors_if(is_cursor_heavy, &least);
    worker_each_conn(w, close_unless_first, &least);
    worker_each_conn(w, close_if_heavy, &least);
}

static bool open_module(struct worker *w)
{
    struct memory_wait *s = state_of(w);
    s->tail = &s->places;
    s->poll.fire = poll_again;
    s->verdict.fire = give_verdict;
    s->worker = w;
    return true;
}

const struct worker_module memory_wait_module = {.on_demand = true,
                                                 .state_bytes = sizeof(struct memory_wait),
                                                 .open = open_module,
                                                 .close = go_on,
                                                 .go_on = go_on,
                                                 .pending = must_go_on,
                                                 .cron = cron,
                                                 .conn_closed = conn_closed};
