/* MONITOR: streams every command of every shard to the monitoring connections. It costs nothing
 * while there are none. The worker that admits a command formats its line, and sends its lines
 * once per loop iteration. */
#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/book.h"

#define KEEP_BYTES (64u << 10)

struct monitors {     /* Per-worker state. */
    struct idset who; /* The monitoring connections, from id to index. */
    struct buf lines; /* The MONITOR lines produced in this loop iteration. */
    bool has_lost;    /* There was no memory for one of them. */
};

static struct monitors *monitors_of(const struct worker *w)
{
    return module_state(w, monitor);
}

static bool monitor_on(void)
{
    return unlikely(atomic_load_explicit(&node.monitors, memory_order_relaxed) != 0);
}

/* ---- Formatting a command as a MONITOR line */

static void add_quoted(struct buf *out, struct bytes arg)
{
    static const char plain[] = "\n\r\t\a\b\"\\", word[] = "nrtab\"\\";
    buf_add_byte(out, '"');
    for (size_t i = 0; i < arg.len; i++) {
        uint8_t ch = arg.data[i];
        const char *at = ch != 0 ? strchr(plain, ch) : NULL;
        if (at != NULL) {
            buf_add_byte(out, '\\');
            buf_add_byte(out, (uint8_t)word[at - plain]);
        } else if (ch >= ' ' && ch <= '~') {
            buf_add_byte(out, ch);
        } else {
            buf_addf(out, "\\x%02x", ch);
        }
    }
    buf_add_byte(out, '"');
}

static void add_line(struct worker *w, const char *from, uint8_t db, const struct request *rq)
{
    /* Scripts are shown despite CMD_SKIP_MONITOR. They have that flag only because Redis reports
     * them separately, before their calls. */
    if (rq->spec->flags & CMD_ADMIN) return;
    if ((rq->spec->flags & CMD_SKIP_MONITOR) && rq->spec->spread != SPREAD_SCRIPT) return;
    struct buf *out = &monitors_of(w)->lines;
    size_t most = out->cap;
    for (uint32_t i = 0; i < rq->argc; i++)
        most += sizeof "\\xff" * (rq->argv[i].len + 1);
    monitors_of(w)->has_lost |= !push_has_room(w, most);
    if (monitors_of(w)->has_lost) return;
    int64_t now_us = clock_wall_us(&clock_real);
    buf_addf(out, "+%lld.%06lld [%u %s]", (long long)(now_us / 1000000),
             (long long)(now_us % 1000000), db, from);
    for (uint32_t i = 0; i < rq->argc; i++) {
        buf_add_byte(out, ' ');
        add_quoted(out, commands_is_secret(rq, i) ? BYTES_LIT("(redacted)") : rq->argv[i]);
    }
    buf_add_bytes(out, BYTES_LIT("\r\n"));
}

static void add_queued(struct conn *c, const struct request *rq, void *ctx)
{
    (void)ctx;
    add_line(c->worker, c->peer, c->session.db, rq);
}

/* Returns the value that c->commands had at the last request that MONITOR reported. A request that
 * waits is admitted again, and must not be reported twice. */
static uint64_t *last_reported(struct conn *c)
{
    void **state = &c->module[CONN_MODULE(monitor)];
    if (*state == NULL) *state = mem_zalloc(MEM_CONN, sizeof(uint64_t));
    return *state;
}

static void monitor_request(struct worker *w, struct conn *c, const struct request *rq)
{
    if (c->session.user == ACL_NODE || *last_reported(c) == c->commands) return;
    /* A queued command is shown at EXEC. */
    if ((c->flags & CONN_MULTI) && !(rq->spec->flags & CMD_AT_ONCE)) return;
    *last_reported(c) = c->commands;
    multi_each_of_exec(c, rq, add_queued, NULL);
    add_line(w, c->peer, c->session.db, rq);
}

static void monitor_call(struct worker *w, const struct request *rq)
{
    add_line(w, "lua", rq->key.db, rq);
}

/* ---- Delivering the lines to the monitoring connections */

static void hear(struct worker *w, struct bytes lines)
{
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(&monitors_of(w)->who, &i)) != NULL;)
        conn_push_here(w->conns[e->with], lines);
}

static void hear_of_loss(struct worker *w, struct bytes body)
{
    const struct entry *e;
    (void)body;
    hear(w, BYTES_LIT("-OOM there is no memory for the commands that MONITOR would show\r\n"));
    for (uint32_t i = 0; (e = idset_next(&monitors_of(w)->who, &i)) != NULL;)
        conn_close_after_reply(w->conns[e->with]);
}

static void end_iteration(struct worker *w)
{
    struct monitors *own = monitors_of(w);
    struct buf *lines = &own->lines;
    if (likely(lines->len == 0 && !own->has_lost)) return;
    uint64_t to = atomic_load_explicit(&node.monitors, memory_order_relaxed);
    if (own->has_lost)
        workers_notify(w, to, hear_of_loss, bytes_view(NULL, 0));
    else
        workers_notify(w, to, hear, buf_bytes(lines));
    own->has_lost = false;
    lines->len = 0;
    if (lines->cap > KEEP_BYTES) buf_free(lines);
}

/* ---- Adding and removing monitoring connections */

static bool monitor_is(const struct conn *c)
{
    return idset_find(&monitors_of(c->worker)->who, c->id) != NULL;
}

static void monitor_leave(struct conn *c)
{
    struct idset *who = &monitors_of(c->worker)->who;
    if (!idset_drop(who, c->id) || who->count > 0) return;
    atomic_fetch_and_explicit(&node.monitors, ~(UINT64_C(1) << c->worker->index),
                              memory_order_relaxed);
}

static void begin_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    (void)out;
    conn_inspect_all(w);
}

/* Registers the connection as a monitor before it notifies the other workers. If the connection
 * closes meanwhile, monitor_leave() removes it. */
static void run_monitor(struct call *c)
{
    struct conn *conn = call_conn(c);
    if (conn->in_exec) {
        reply_error(c->reply, "ERR MONITOR isn't allowed for DENY BLOCKING client");
        return;
    }
    if (monitor_is(conn)) { /* A repeated MONITOR gets no reply, as in Redis. */
        return;
    }
    (void)idset_add(&monitors_of(conn->worker)->who, conn->id, conn->index);
    module_use(MODULE_monitor);
    atomic_fetch_or_explicit(&node.monitors, UINT64_C(1) << conn->worker->index,
                             memory_order_relaxed);
    worker_everywhere(c, begin_on_worker, everywhere_reply_ok, NULL);
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "MONITOR", .run_conn = run_monitor, .arity = 1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, .group = "server", .preset = PRESET_ADMIN, .traits = TRAIT_MONITORS, .since = "1.0.0", .complexity = "O(1); then each command costs a line", .summary = "Streams every command that runs to this connection.", .syntax = ""},
};
// clang-format on

const struct cmd_table monitor_cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    buf_init(&monitors_of(w)->lines, MEM_REPLY);
    return true;
}

static void close_module(struct worker *w)
{
    buf_free(&monitors_of(w)->lines);
    idset_free(&monitors_of(w)->who);
}

static enum admission admit(struct conn *c, struct request *rq)
{
    if (!monitor_on()) return ADMISSION_RUN;
    /* With MONITOR even reads create push messages, so reads too must wait while push delivery
     * lags. */
    if (dispatch_waits_for_pushes(c->worker, c)) return ADMISSION_WAIT;
    monitor_request(c->worker, c, rq);
    return ADMISSION_RUN;
}

static const char *admit_call(struct worker *w, const struct request *rq, bool wrote)
{
    (void)wrote;
    if (monitor_on()) monitor_call(w, rq);
    return NULL;
}

static bool forget_reported(struct conn *c)
{
    if (c->module[CONN_MODULE(monitor)] != NULL)
        mem_free(MEM_CONN, c->module[CONN_MODULE(monitor)], sizeof(uint64_t));
    c->module[CONN_MODULE(monitor)] = NULL;
    return true;
}

static void conn_closed(struct conn *c)
{
    monitor_leave(c);
    (void)forget_reported(c);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->monitor = monitor_is(c);
    t->all_inspected |= monitor_on();
}

const struct worker_module monitor_module = {.on_demand = true,
                                             .state_bytes = sizeof(struct monitors),
                                             .open = open_module,
                                             .iteration_end = end_iteration,
                                             .conn_closed = conn_closed,
                                             .conn_may_move = forget_reported,
                                             .close = close_module,
                                             .admit[ADMIT_MONITOR] = admit,
                                             .admit_call[CALL_MONITOR] = admit_call,
                                             .conn_reset = monitor_leave,
                                             .conn_describe = describe};
