/* node/operator/admin/pause.c: implements CLIENT PAUSE. The state is shared by the whole node, and each
 * worker has a timer for its end. A waiting connection is marked by a non-NULL pointer in this
 * module's slot of conn.module. */
#include "node/operator/admin/pause.h"

#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/script/script.h"

/* Serialises changes of until_ms and `all`. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static _Atomic uint64_t until_ms;    /* The end of the pause on the monotonic clock, or 0. */
static atomic_bool all;              /* Reads wait too. */
static _Atomic uint32_t writes_held; /* The number of active pause_writes() pauses. */

struct pausing { /* The state of one worker. */
    struct timer timer;
    struct worker *worker;
};

static struct pausing *pausing_of(const struct worker *w)
{
    return module_state(w, pause);
}

bool pause_on(void)
{
    return atomic_load_explicit(&until_ms, memory_order_relaxed) != 0 ||
           atomic_load_explicit(&writes_held, memory_order_relaxed) != 0;
}

/* ---- holding back connections */

static void look_at(struct conn *c, const struct request *rq, void *writes)
{
    (void)c;
    if (!(rq->spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE))) return;
    if (rq->spec->spread == SPREAD_SCRIPT && script_says_no_writes(rq)) return;
    *(bool *)writes = true;
}

static bool may_write(struct conn *c, const struct request *rq)
{
    bool writes = false;
    look_at(c, rq, &writes);
    multi_each_of_exec(c, rq, look_at, &writes);
    return writes;
}

enum admission pause_admits(struct conn *c, struct request *rq)
{
    if (!pause_on()) return ADMISSION_RUN;
    if (!atomic_load_explicit(&all, memory_order_relaxed) && !may_write(c, rq))
        return ADMISSION_RUN;
    if (conn_traits(c).replica) return ADMISSION_RUN;
    if (c->module[CONN_MODULE(pause)] == NULL) node_count_blocked(1, false);
    c->module[CONN_MODULE(pause)] = c;
    return conn_postpone(c, WAIT_PAUSE);
}

static void forget(struct conn *c)
{
    if (c->module[CONN_MODULE(pause)] != NULL) node_count_blocked(-1, false);
    c->module[CONN_MODULE(pause)] = NULL;
}

static void let_go(struct conn *c, void *unused)
{
    (void)unused;
    if (c->module[CONN_MODULE(pause)] == NULL) return;
    forget(c);
    conn_resume(c, WAIT_PAUSE);
}

/* ---- starting and ending a pause */

static void change(uint64_t end_ms, bool holds_all)
{
    atomic_store_explicit(&until_ms, end_ms, memory_order_relaxed);
    atomic_store_explicit(&all, holds_all, memory_order_relaxed);
    atomic_store_explicit(&node.shared.paused, end_ms != 0, memory_order_relaxed);
}

static void end_if_due(uint64_t now_ms)
{
    (void)pthread_mutex_lock(&lock);
    if (atomic_load_explicit(&until_ms, memory_order_relaxed) <= now_ms) change(0, false);
    (void)pthread_mutex_unlock(&lock);
}

void pause_writes(bool on)
{
    atomic_fetch_add(&writes_held, on ? 1 : UINT32_MAX);
    atomic_fetch_add(&node.shared.key_holds, on ? 1 : UINT32_MAX);
    for (uint32_t i = 0; on && i < node.shards; i++)
        conn_inspect_all(node.workers[i]);
}

static void pause_look(struct worker *w)
{
    uint64_t now_ms = clock_mono_ns(w->shard.reactor.clock) / 1000000;
    end_if_due(now_ms);
    uint64_t end_ms = atomic_load_explicit(&until_ms, memory_order_relaxed);
    if (end_ms > now_ms) {
        conn_inspect_all(w);
        reactor_arm(&w->shard.reactor, &pausing_of(w)->timer, end_ms - now_ms);
    } else {
        worker_each_conn(w, let_go, NULL);
    }
}

static void hear_change(struct worker *w, struct bytes unused)
{
    (void)unused;
    pause_look(w);
}

void pause_look_everywhere(void)
{
    for (uint32_t i = 0; i < node.shards; i++)
        worker_post(i, hear_change, BYTES_LIT(""));
}

static void fire(struct timer *t)
{
    pause_look(container_of(t, struct pausing, timer)->worker);
}

static void look_on_worker(struct worker *w, void *arg, struct buf *out)
{
    (void)arg;
    (void)out;
    pause_look(w);
}

/* Starts a pause. If one is already in force, the later end and the stricter mode win. */
static void begin(uint64_t end_ms, bool holds_all)
{
    (void)pthread_mutex_lock(&lock);
    uint64_t before = atomic_load_explicit(&until_ms, memory_order_relaxed);
    if (before != 0) holds_all |= atomic_load_explicit(&all, memory_order_relaxed);
    change(end_ms > before ? end_ms : before, holds_all);
    (void)pthread_mutex_unlock(&lock);
}

void pause_run(struct call *c)
{
    int64_t ms, end_ms;
    bool writes = c->argc == 4 && bytes_is(c->argv[3], "write");
    struct worker *w = call_conn(c)->worker;
    if (c->argc > 4) {
        reply_errorf(c->reply,
                     "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try CLIENT "
                     "HELP.",
                     (int)c->argv[1].len, (const char *)c->argv[1].data);
    } else if (c->argc == 4 && !writes && !bytes_is(c->argv[3], "all")) {
        reply_error(c->reply, "ERR CLIENT PAUSE mode must be WRITE or ALL");
    } else if (!num_parse_i64(c->argv[2], &ms)) {
        reply_error(c->reply, "ERR timeout is not an integer or out of range");
    } else if (ms < 0) {
        reply_error(c->reply, "ERR timeout is negative");
    } else if (__builtin_add_overflow(reactor_now_ms(&w->shard.reactor), ms, &end_ms)) {
        reply_error(c->reply, "ERR timeout is out of range");
    } else {
        uint64_t now_ms = clock_mono_ns(w->shard.reactor.clock) / 1000000;
        /* Add 1 ms so that rounding never shortens the pause. */
        begin(now_ms + 1 + (uint64_t)ms, !writes);
        worker_everywhere(c, look_on_worker, everywhere_reply_ok, NULL);
    }
}

void pause_end(struct call *c)
{
    (void)pthread_mutex_lock(&lock);
    change(0, false);
    (void)pthread_mutex_unlock(&lock);
    worker_everywhere(c, look_on_worker, everywhere_reply_ok, NULL);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool open_module(struct worker *w)
{
    pausing_of(w)->timer = (struct timer){.fire = fire};
    pausing_of(w)->worker = w;
    return true;
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    (void)c;
    t->all_inspected |= pause_on();
}

const struct worker_module pause_module = {.state_bytes = sizeof(struct pausing),
                                           .open = open_module,
                                           .conn_closed = forget,
                                           .admit[ADMIT_PAUSE] = pause_admits,
                                           .conn_describe = describe};
