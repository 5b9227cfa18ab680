/* node/data/replication/wait.c: WAIT and WAITAOF, on the client's worker. A client waits for all
 * writes that the node had acknowledged when the command arrived. That includes its own writes,
 * so a write need not record its position in the connection. */
#include "node/data/replication/wait.h"

#include "node/core/cluster_hooks.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/role.h"
#include "node/operator/config/config.h"

/* WAITAOF polls, because a shard does not notify other workers when its WAL is synced. */
#define DISK_POLL_MS 5u
#define POLL_MS 100u

struct wait {
    struct wait *next, **link;
    struct conn *conn;
    struct timer timer;
    uint32_t pend;
    bool durable; /* True for WAITAOF. */
    int64_t logs, replicas;
    uint64_t until_ms;
    struct role_mark mark;
};

static _Atomic uint64_t waiting_workers; /* Bit mask of the workers that have waiting clients. */

static struct wait **waits_of(const struct worker *w)
{
    return module_state(w, wait);
}

void role_acknowledged(void)
{
    uint64_t workers = atomic_load(&waiting_workers);
    if (workers != 0) replication_wake(workers, WAKE_WAITERS);
}

static bool is_met(const struct wait *x)
{
    return (x->logs == 0 || role_is_durable(&x->mark)) &&
           role_count(&x->mark, x->durable) >= x->replicas;
}

static void reply_counts(struct reply *reply, const struct wait *x)
{
    if (x->durable) {
        reply_array(reply, 2);
        reply_i64(reply, config.appendonly && role_is_durable(&x->mark));
    }
    reply_i64(reply, role_count(&x->mark, x->durable));
}

static void forget(struct conn *c)
{
    struct wait *x = c->module[CONN_MODULE(wait)];
    struct worker *w = c->worker;
    if (x == NULL) return;
    assert(worker_is_held(w) && x->conn == c && *x->link == x);
    *x->link = x->next;
    if (x->next != NULL) x->next->link = x->link;
    if (*waits_of(w) == NULL) atomic_fetch_and(&waiting_workers, ~(UINT64_C(1) << w->index));
    timer_cancel(w->shard.reactor.timers, &x->timer);
    assert(atomic_load_explicit(&node.blocked, memory_order_relaxed) > 0);
    node_count_blocked(-1, x->until_ms != UINT64_MAX);
    c->module[CONN_MODULE(wait)] = NULL;
    mem_free(MEM_EXEC, x, sizeof *x);
}

bool wait_release(struct conn *c, struct bytes error)
{
    const struct wait *x = c->module[CONN_MODULE(wait)];
    if (x == NULL) return false;
    uint32_t pend = x->pend;
    struct buf counts;
    buf_init(&counts, MEM_REPLY);
    reply_counts(&(struct reply){.out = &counts, .proto = c->session.proto}, x);
    forget(c);
    conn_resume(c, WAIT_PAUSE);
    conn_answer(c, pend, error.len > 0 ? error : buf_bytes(&counts));
    buf_free(&counts);
    return true;
}

static void check(struct wait *x)
{
    assert(x->conn->module[CONN_MODULE(wait)] == x);
    struct reactor *r = &x->conn->worker->shard.reactor;
    uint64_t now_ms = reactor_mono_ms(r), next_ms = now_ms + (x->logs > 0 ? DISK_POLL_MS : POLL_MS);
    if (role_is_replica())
        (void)wait_release(x->conn, BYTES_LIT(WAIT_DEMOTED));
    else if (is_met(x) || now_ms >= x->until_ms || atomic_load(&node.stopping) ||
             (x->logs > 0 && !config.appendonly))
        (void)wait_release(x->conn, bytes_view(NULL, 0));
    else if (!timer_armed(&x->timer))
        timer_arm(r->timers, &x->timer, next_ms < x->until_ms ? next_ms : x->until_ms);
}

void wait_check(struct worker *w)
{
    assert(worker_is_self(w));
    for (struct wait *x = *waits_of(w), *next; x != NULL; x = next) {
        next = x->next;
        check(x);
    }
}

static void on_timer(struct timer *t)
{
    const struct wait *x = container_of(t, struct wait, timer);
    assert(worker_is_self(x->conn->worker));
    /* Under `appendfsync no` a client waits, as in Redis. The source of a migration must not. */
    if (x->logs > 0 && x->conn->session.user == ACL_PEER && config.appendfsync == JOURNAL_NO)
        replication_wake(UINT64_MAX, WAKE_SYNC);
    replication_wake(UINT64_C(1) << x->conn->worker->index, WAKE_WAITERS);
}

/* Inside a script or MULTI, the command cannot ask the other primaries that have the writes. */
static bool confirms_nothing(const struct call *call)
{
    const struct conn *c = call_conn(call);
    return (c == NULL || c->in_exec) && one_address.wrote_elsewhere(c);
}

/* Starts the wait. Inside a script or MULTI it does not block, and replies with the current
 * counts. */
static void begin(struct call *call, struct wait *wanted, int64_t timeout_ms)
{
    struct conn *c = call_conn(call);
    if (confirms_nothing(call)) {
        reply_raw(call->reply, bytes_of(wanted->durable ? "*2\r\n:0\r\n:0\r\n" : ":0\r\n"));
        return;
    }
    role_mark_logs(&wanted->mark);
    role_mark_replicas(&wanted->mark);
    if (c == NULL || c->in_exec || is_met(wanted)) {
        reply_counts(call->reply, wanted);
        return;
    }
    struct worker *w = c->worker;
    assert(worker_is_self(w) && c->module[CONN_MODULE(wait)] == NULL && timeout_ms >= 0);
    /* The import of a standby waits for each of its batches, so it gets no share of a later sync. */
    if (wanted->logs > 0 && c->module[CONN_MODULE(site)] != NULL)
        replication_wake(UINT64_MAX, WAKE_SYNC);
    struct wait *x = mem_alloc(MEM_EXEC, sizeof *x);
    *x = *wanted;
    x->conn = c;
    x->timer = (struct timer){.fire = on_timer};
    x->until_ms = timeout_ms == 0 ? UINT64_MAX
                                  : reactor_mono_ms(&w->shard.reactor) + 1 + (uint64_t)timeout_ms;
    x->link = waits_of(w);
    x->next = *x->link;
    if (x->next != NULL) x->next->link = &x->next;
    *x->link = x;
    x->pend = conn_pend(c);
    c->module[CONN_MODULE(wait)] = x;
    /* These flags show the client as blocked, and let a disconnect be noticed. */
    conn_wait(c, WAIT_ORDER | WAIT_PAUSE);
    node_count_blocked(1, x->until_ms != UINT64_MAX);
    atomic_fetch_or(&waiting_workers, UINT64_C(1) << w->index);
    replication_wake(UINT64_C(1) << w->index, WAKE_WAITERS);
}

static bool read_timeout(struct call *c, uint32_t arg, int64_t *out)
{
    const char *error = NULL;
    if (!num_parse_i64(c->argv[arg], out))
        error = "ERR timeout is not an integer or out of range";
    else if (*out < 0)
        error = "ERR timeout is negative";
    if (error != NULL) reply_error(c->reply, error);
    return error == NULL;
}

void wait_run(struct call *c)
{
    struct wait x = {.durable = false};
    int64_t timeout_ms;
    if (role_is_replica() && !confirms_nothing(c))
        reply_error(c->reply, "ERR WAIT cannot be used with replica instances.");
    else if (!num_parse_i64(c->argv[1], &x.replicas))
        reply_error(c->reply, ERR_NOT_INT);
    else if (read_timeout(c, 2, &timeout_ms))
        begin(c, &x, timeout_ms);
}

void wait_run_aof(struct call *c)
{
    struct wait x = {.durable = true};
    int64_t timeout_ms;
    if (!num_parse_i64(c->argv[1], &x.logs) || x.logs < 0 || x.logs > 1)
        reply_error(c->reply, "ERR value is out of range, value must between 0 and 1");
    else if (!num_parse_i64(c->argv[2], &x.replicas) || x.replicas < 0)
        reply_error(c->reply, "ERR value is out of range, must be positive");
    else if (!read_timeout(c, 3, &timeout_ms))
        return;
    else if (role_is_replica() && !confirms_nothing(c))
        reply_error(c->reply, "ERR WAITAOF cannot be used with replica instances.");
    else if (x.logs == 1 && !config.appendonly)
        reply_error(c->reply,
                    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.");
    else
        begin(c, &x, timeout_ms);
}

static bool has_pending_work(const struct worker *w)
{
    return *waits_of(w) != NULL;
}

const struct worker_module wait_module = {.state_bytes = sizeof(struct wait *),
                                          .conn_closed = forget,
                                          .has_pending_work = has_pending_work,
                                          .conn_unblock = wait_release};
