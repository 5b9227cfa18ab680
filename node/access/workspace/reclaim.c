/* Takes back the working memory that workspaces got while the node was emptier. Refusals alone would leave it
 * with those that came first, and a replica cannot refuse the writes that need it.
 *
 * Near the process's limit, one worker at a time surveys the workspaces. All together may keep about what they leave
 * free, and the largest must give back. Only memory that has been held for a second or two counts, so a large request is not hit.
 * Caches go first, then the connections that hold the most, and a second later any others. Each gets the replies that
 * are under way before it is closed (conn_dismiss()). */
#include "engines/search/aggregate/cursors.h"
#include "engines/search/index/views.h"
#include "node/access/workspace/workspace_priv.h"
#include "node/core/conn_memory.h"
#include "node/core/secure.h"
#include "shard/base/account.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/base/log.h"
#include "shard/base/minmax.h"

#define LOOK_MS 10
#define PATIENCE_MS 1000
#define KEPT_PARTS 32 /* All workspaces together may always keep one such part of the process. */
#define KEPT_BYTES_MIN (4 << 10) /* And each may keep so much. */
#define LEFT_PARTS 8 /* One that must give back keeps one such part of its grant, at most. */
#define LITTLE_BYTES 1024
#define WRITER_BYTES (256 << 10) /* The buffers for the replies of a pipeline of writes. */
#define CLOSED_AT_ONCE 256u

struct reclaim { /* Per-worker state. */
    struct timer again;
    struct worker *worker;
    uint64_t surveys_seen;
    int64_t now_ms;
    uint32_t closed,
        unlogged; /* Connections closed in this round, and since the last line in the log. */
};

static _Atomic uint64_t surveyed_ms, surveys; /* The latter counts those that found a debt. */
static _Atomic int64_t seats_max = INT64_MAX;
_Atomic uint64_t workspace__awaited_ms;

/* ---- The survey */

/* A second site is like a replica here: a refused write ends its import. */
static bool follows_another(void)
{
    return role_is_replica() || (node.shared.key_holds & KEY_HOLD_STANDBY);
}

static bool is_needed_from(const struct workspace_totals *t)
{
    return follows_another() || headroom_has_ceiling || headroom_is_short(headroom_lately()) ||
           workspace_endangers_others(t);
}

static int64_t own_part_of(const struct workspace_totals *t)
{
    return (int64_t)account_own_part(t->tenant);
}

bool workspace__may_add_seat(const struct workspace_totals *t)
{
    return t->connections_bytes <= max_i64(seats_max, own_part_of(t) / 2);
}

/* The input of one pipeline is no hoard, however long the node keeps it waiting. */
static int64_t holding_of(const struct workspace_totals *t)
{
    int64_t excused = min_i64(account_waiting_bytes(t->tenant), WRITER_BYTES);
    return max_i64(account_holding(t->tenant) - excused, 0) + account_holes(t->tenant);
}

/* A growing workspace is refused once the process is short of memory, so its writes must begin to wait before that. */
static bool is_nearly_short(void)
{
    return headroom_is_short(headroom_lately() - (int64_t)headroom_reserve() / 4);
}

/* Returns the part of `bytes` that may be taken back: only the names, if a request would be granted as much
 * now. The work budget shrinks as data arrive, and grants nothing in a process that is nearly short of memory. */
static int64_t beyond_grant(const struct workspace_totals *t, int64_t bytes)
{
    if (likely(bytes <= KEPT_BYTES_MIN)) return 0;
    if (account_is_in_crowd(t->tenant)) return bytes;
    int64_t grant = (int64_t)account_grant(t->tenant);
    bool is_granted =
        bytes <= grant ||
        (!is_nearly_short() && bytes - grant <= (int64_t)(budget_limit(budget_use()) / 2));
    return is_granted ? min_i64(bytes, account_names_bytes(t->tenant) + account_holes(t->tenant))
                      : bytes;
}

static int64_t lasting_work(struct workspace_totals *t)
{
    int64_t bytes = holding_of(t);
    for (size_t i = 0; i < COUNT_OF(t->holding.before); i++) {
        bytes = min_i64(bytes, t->holding.before[i]);
        t->holding.before[i] = bytes;
    }
    return bytes;
}

static struct buf list_holdings(const struct shard *s, bool is_lasting)
{
    struct buf list = {.tag = MEM_NODE};
    const struct workspace *ws;
    for (uint32_t i = 0; (ws = workspace_holder_at(s, i)) != NULL; i++) {
        int64_t work = is_lasting ? lasting_work(ws->totals) : holding_of(ws->totals);
        const int64_t parts[] = {ws->totals->connections_bytes, beyond_grant(ws->totals, work)};
        for (size_t k = 0; k < COUNT_OF(parts); k++)
            if (parts[k] > 0) buf_add(&list, &parts[k], sizeof *parts);
    }
    return list;
}

static int64_t sum_up_to(const struct buf *list, int64_t level)
{
    const int64_t *holdings = (const void *)list->data;
    int64_t sum = 0;
    for (size_t i = 0; i < list->len / sizeof *holdings; i++)
        sum += min_i64(holdings[i], level);
    return sum;
}

/* Returns the size to which the largest holdings must shrink, so that all fit into `room`. */
static int64_t level_of(const struct buf *list, int64_t room)
{
    int64_t low = KEPT_BYTES_MIN, high = room;
    while (high - low > LITTLE_BYTES) {
        int64_t level = (low + high) / 2;
        *(sum_up_to(list, level) <= room ? &low : &high) = level;
    }
    return low;
}

struct verdict {
    int64_t now_ms, level;
    int64_t coming_level; /* What `level` will be if all that is held now lasts. */
    int64_t excess; /* By how much the workspaces that are not yet giving back exceed the room. */
};

/* Returns true if more is likely to come. */
static bool free_caches(struct worker *w, struct workspace_totals *t)
{
    size_t freed = 0;
    uint32_t round = t->holding.rounds++;
    search_end_cursors(scope_bytes(&t->scope));
    FOR_MODULES(p, free_cache)
    freed += p->free_cache(w, scope_bytes(&t->scope), round);
    return freed > KEPT_BYTES_MIN;
}

/* A workspace gives back nearly all, because a part would free few pages, and would leave its requests no room. */
static void begin_reclaiming(struct workspace_totals *t, int64_t bytes, int64_t now_ms)
{
    struct bytes scope = scope_bytes(&t->scope);
    log_warning("memory",
                "taking back %lld{bytes} bytes of working memory from the workspace "
                "%.*s{prefix}, because data need them. Give the node more memory",
                (long long)bytes, (int)scope.len - 1, (const char *)scope.data);
    t->holding.kept = min_i64((int64_t)account_grant(t->tenant), bytes) / LEFT_PARTS;
    t->holding.since_ms = now_ms;
    t->holding.is_reclaimed = true;
    account_mark(t->tenant, MARK_HOARDED);
}

/* Returns the working memory that a workspace still owes. Reclaiming ends if it frees nothing. */
static int64_t go_on_reclaiming(struct worker *w, struct workspace_totals *t, bool is_due,
                                int64_t now_ms)
{
    struct holding *h = &t->holding;
    bool has_freed = free_caches(w, t);
    int64_t owed = max_i64(lasting_work(t) - h->kept, 0);
    if (has_freed) h->since_ms = now_ms;
    h->is_reclaimed = is_due || has_freed || (owed > 0 && now_ms - h->since_ms < 2 * PATIENCE_MS);
    return h->is_reclaimed ? owed : 0;
}

/* Notes what the workspace owes. Returns true if it holds too much, even if not yet for long. */
static bool judge(struct worker *w, struct workspace_totals *t, struct verdict *v)
{
    struct holding *h = &t->holding;
    int64_t seats = t->connections_bytes - max_i64(v->level, own_part_of(t));
    bool is_over =
        (seats > 0 || beyond_grant(t, holding_of(t)) > v->coming_level) && is_needed_from(t);
    int64_t work = is_over ? beyond_grant(t, lasting_work(t)) : 0;
    bool is_due = work > v->level;
    if (is_due && !h->is_reclaimed && v->excess > 0) begin_reclaiming(t, work, v->now_ms);
    if (h->is_reclaimed) v->excess -= work;
    h->seats = is_over ? max_i64(seats, 0) : 0;
    h->work = h->is_reclaimed ? go_on_reclaiming(w, t, is_due, v->now_ms) : 0;
    if (h->seats == 0 && !h->is_reclaimed)
        h->since_ms = 0;
    else if (h->since_ms == 0)
        h->since_ms = v->now_ms;
    h->is_overdue = is_over || h->is_reclaimed || account_is_in_crowd(t->tenant);
    return h->is_overdue;
}

/* One short record can make a replica allocate a whole quota, so there what is promised counts as taken. */
static int64_t room_left(void)
{
    int64_t promised = follows_another() ? workspace_promised_bytes(NULL) : 0;
    if (promised != account_promised_bytes) account_promised_bytes = promised;
    return headroom_for_workspaces() - promised;
}

/* It is an upper bound, which needs no walk over the workspaces. */
static int64_t all_holdings(void)
{
    return (int64_t)budget_use().work + workspace__all_seats_bytes + account_all_holes();
}

/* A replica's writes wait as soon as it is short of memory, and those below a ceiling would be refused. */
static bool is_awaited(int64_t now_ms)
{
    return now_ms < (int64_t)workspace__awaited_ms + PATIENCE_MS || headroom_for_workspaces() < 0 ||
           (follows_another() && headroom_is_short(headroom_lately()));
}

/* Seats are refused a little earlier than they are taken back, so that a pool does not reconnect without end. */
static void survey(struct worker *w, int64_t now_ms)
{
    int64_t left = room_left(), reserve = (int64_t)headroom_reserve();
    int64_t room = max_i64(left - reserve / 2, (int64_t)(memory_budget.process_bytes / KEPT_PARTS));
    struct verdict verdict = {.now_ms = now_ms, .level = INT64_MAX, .coming_level = INT64_MAX};
    struct buf list = {.tag = MEM_NODE};
    bool is_crowded = left < 2 * reserve && all_holdings() > room / 8 * 7, is_overdue = false;
    if (is_crowded) {
        list = list_holdings(&w->shard, false);
        verdict.coming_level = level_of(&list, room);
        buf_free(&list);
        list = list_holdings(&w->shard, true);
        verdict.level = level_of(&list, room);
        verdict.excess = sum_up_to(&list, INT64_MAX) - room;
    }
    seats_max = is_crowded ? level_of(&list, room / 8 * 7) : INT64_MAX;
    buf_free(&list);
    conn_memory_is_awaited = is_awaited(now_ms);
    if (!is_crowded && !memory_budget.is_overdue) return;
    const struct workspace *ws;
    for (uint32_t i = 0; (ws = workspace_holder_at(&w->shard, i)) != NULL; i++)
        is_overdue |= judge(w, ws->totals, &verdict);
    memory_budget.is_overdue = is_overdue;
    surveys += is_overdue;
    for (uint32_t i = 0; is_overdue && i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
}

/* ---- Collecting what is owed, on each worker */

/* Empty buffers are no reason to close a connection, because they are freed anyway. */
static int64_t held_by(const struct conn *c)
{
    size_t spare = sizeof *c + secure_bytes(c) + c->pends_cap * sizeof *c->pends +
                   (conn_input(c).len == 0 ? c->in.cap : 0) +
                   (conn_output_bytes(c) == 0 ? c->out.cap + c->sending.cap + c->held.cap : 0);
    size_t name_bytes = c->session.name != NULL ? strlen(c->session.name) : 0;
    return (int64_t)(conn_memory_bytes(c) + name_bytes - spare);
}

static bool is_served(const struct conn *c)
{
    return c->pends_count > 0 || c->waits != 0 || (c->flags & CONN_READY) ||
           conn_output_bytes(c) > 0 || conn_traits(c).runs_elsewhere;
}

/* A crowd can make one iteration of the event loop take over a second. */
static bool is_idle(const struct conn *c)
{
    return !(c->flags & CONN_READY) &&
           reactor_now_ms(&c->worker->shard.reactor) - c->active_ms >= PATIENCE_MS;
}

static bool is_busy(const struct conn *c)
{
    return is_served(c) && !is_idle(c);
}

/* True if c holds only the buffers of writes that keep running, or wait for the node. They empty by themselves. */
static bool only_writes(const struct conn *c)
{
    if (!workspace_is_bound(c) || !conn_streams_writes(c)) return false;
    uint64_t since_ns = c->worker->shard.reactor.mono_ns - workspace__binding(c)->pass_ns;
    int64_t buffers = (int64_t)(conn_input(c).len > 0 ? c->in.cap : 0);
    /* A WAIT may be for replicas that will never come. */
    bool waits_for_node =
        (c->waits != 0 || c->pends_count > 0) && c->module[CONN_MODULE(wait)] == NULL;
    return (waits_for_node || (c->flags & CONN_READY) || since_ns / 1000000 < PATIENCE_MS) &&
           held_by(c) - buffers <= WRITER_BYTES && conn_traits(c).names_bytes == 0;
}

/* Peers are not among the workspace's connections, so their number is estimated. */
static int64_t average_of(int64_t bytes, const struct conn *c, const struct workspace_totals *t)
{
    int64_t seat = workspace__seat_bytes(c),
            count = conn_is_peer(c) && seat > 0 ? t->connections_bytes / seat : t->connections;
    return bytes / max_i64(count, 1);
}

/* The large seats of connections that are not busy go first. */
static bool must_leave_seat(const struct conn *c, const struct workspace_totals *t, int64_t owed_ms)
{
    int64_t seat = workspace__seat_bytes(c);
    if (t->holding.seats <= 0 || seat == 0) return false;
    if (owed_ms >= 2 * PATIENCE_MS) return true;
    return seat >= average_of(t->connections_bytes, c, t) / 2 &&
           (owed_ms >= PATIENCE_MS || !is_busy(c));
}

/* Returns how much of its workspace's debt of working memory closing c would pay, or 0 if c stays. Not all memory can
 * be told from its connection, so the choice widens with time. If closing any has not helped, no connection holds the rest. */
static int64_t worth_of(const struct conn *c, const struct workspace_totals *t, int64_t owed_ms)
{
    int64_t bytes = held_by(c) + 2 * (int64_t)conn_traits(c).names_bytes,
            average = average_of(account_holding(t->tenant), c, t);
    if (only_writes(c)) return 0;
    if (owed_ms < PATIENCE_MS) return bytes >= average / 2 && !is_busy(c) ? bytes : 0;
    if (bytes > SMALL_OUTPUT_BYTES || conn_traits(c).names_bytes > LITTLE_BYTES) return bytes;
    bool may_hold = bytes > LITTLE_BYTES || is_served(c) || owed_ms >= PATIENCE_MS * 3 / 2;
    return may_hold && owed_ms < 2 * PATIENCE_MS ? average : 0;
}

static void note_closing(struct reclaim *r, const struct conn *c)
{
    log_verbose("net", "closing client id=%llu{client_id} addr=%s{peer} for its memory",
                (unsigned long long)c->id, c->peer);
    r->closed++;
    r->unlogged++;
}

static void close_hoarder(struct reclaim *r, struct conn *c)
{
    if (!(c->flags & CONN_DISMISSED)) note_closing(r, c);
    conn_dismiss(c);
}

/* A slow reader could keep its reply for longer than the writes of others wait. A read can be sent again. */
static bool reads_too_slowly(const struct conn *c, int64_t owed_ms)
{
    return conn_memory_is_awaited && owed_ms >= 2 * PATIENCE_MS &&
           !(c->flags & (CONN_OWES_WRITE | CONN_CLOSING)) &&
           c->out.cap + c->sending.cap > WRITER_BYTES && conn_output_bytes(c) > 0;
}

static void close_if_owing(struct conn *c, void *reclaim)
{
    struct reclaim *r = reclaim;
    struct bytes scope = workspace_is_bound(c) ? workspace_scope(c) : workspace__seat_scope(c);
    const struct workspace *ws =
        r->closed < CLOSED_AT_ONCE ? workspace_find(&c->worker->shard, scope) : NULL;
    int64_t since_ms = ws != NULL ? ws->totals->holding.since_ms : 0;
    if (since_ms == 0) return;
    struct holding *h = &ws->totals->holding;
    int64_t owed_ms = r->now_ms - since_ms,
            work = h->work > 0 ? worth_of(c, ws->totals, owed_ms) : 0;
    if (work == 0 && !must_leave_seat(c, ws->totals, owed_ms)) return;
    h->work -= work;
    h->seats -= workspace__seat_bytes(c);
    close_hoarder(r, c);
    if (reads_too_slowly(c, owed_ms)) conn_close_now(c);
}

static void collect(struct worker *w, struct reclaim *r)
{
    const struct workspace *ws;
    bool is_owed = false;
    for (uint32_t i = 0; (ws = workspace_holder_at(&w->shard, i)) != NULL; i++) {
        struct holding *h = &ws->totals->holding;
        size_t views = h->is_reclaimed ? search_shed_views(&w->shard, ws->totals->tenant) : 0;
        h->work -= (int64_t)views;
        if (views > 0) h->since_ms = r->now_ms;
        is_owed |= h->work > 0 || h->seats > 0;
    }
    r->closed = 0;
    if (is_owed) worker_each_conn(w, close_if_owing, r);
}

/* A request that the node itself has kept waiting is no reason to close a connection. */
static void close_if_in_crowd(struct conn *c, void *reclaim)
{
    if (!workspace_is_bound(c) || conn_is_peer(c) || !is_idle(c) ||
        workspace__binding(c)->waits_for_turn || only_writes(c))
        return;
    if ((held_by(c) > SMALL_OUTPUT_BYTES && account_crowds_others(c->unread.tenant)) ||
        ((c->flags & CONN_SENDING) && account_is_in_crowd(c->unread.tenant)))
        close_hoarder(reclaim, c);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static void look(struct worker *w)
{
    struct reclaim *r = module_state(w, reclaim);
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor), then_ms = surveyed_ms;
    headroom_watch(w->shard.reactor.mono_ns);
    if (now_ms >= then_ms + LOOK_MS &&
        atomic_compare_exchange_strong(&surveyed_ms, &then_ms, now_ms))
        survey(w, (int64_t)now_ms);
    if (likely(r->surveys_seen == surveys)) return;
    r->surveys_seen = surveys;
    r->now_ms = (int64_t)now_ms;
    collect(w, r);
    reactor_arm(&w->shard.reactor, &r->again, 2 * LOOK_MS);
}

static void look_again(struct timer *t)
{
    look(container_of(t, struct reclaim, again)->worker);
}

/* Surveys see only the listed workspaces. A new seat lists one at once. */
static void note_second(struct workspace_totals *t)
{
    struct holding *h = &t->holding;
    int64_t bytes = holding_of(t);
    h->before[1] = atomic_exchange(&h->before[0], bytes);
    account_age_mark(t->tenant);
    workspace_list_as_holder(t,
                             t->connections_bytes > 0 || bytes > KEPT_BYTES_MIN || h->is_overdue);
}

/* A workspace's writes and messages fill the operator's listeners too, and nobody pays for those. */
static void close_if_deaf(struct conn *c, void *unused)
{
    (void)unused;
    if (c->unread.tenant != 0 || !is_idle(c) || !conn_hoards_messages(c)) return;
    log_warning("net",
                "closing client id=%llu{client_id} addr=%s{peer}: it does not read its messages, "
                "and workspaces need their memory",
                (unsigned long long)c->id, c->peer);
    conn_close_now(c);
}

static void cron(struct worker *w, int64_t now_ms)
{
    struct reclaim *r = module_state(w, reclaim);
    const struct workspace *ws;
    (void)now_ms;
    for (uint32_t i = 0; w->index == 0 && (ws = workspace_at(&w->shard, i)) != NULL; i++)
        note_second(ws->totals);
    if (headroom_is_tight()) worker_each_conn(w, close_if_in_crowd, r);
    if (workspace_endangers_others(NULL)) worker_each_conn(w, close_if_deaf, NULL);
    if (r->unlogged > 0)
        log_warning("net",
                    "closed %u{clients} clients of workspaces: each holds memory that other "
                    "workspaces need. Give the node more memory",
                    r->unlogged);
    r->unlogged = 0;
}

static bool open_module(struct worker *w)
{
    *(struct reclaim *)module_state(w, reclaim) =
        (struct reclaim){.again.fire = look_again, .worker = w};
    return true;
}

const struct worker_module reclaim_module = {.on_demand = true,
                                             .state_bytes = sizeof(struct reclaim),
                                             .open = open_module,
                                             .iteration_end = look,
                                             .cron = cron};
