/* node/operator/admin/slowlog.c: records notable commands, on the workers. An entry is stored as its RESP
 * reply, with the arguments already truncated, so reading it is a plain copy. Ids increase
 * across all workers, so their logs are merged by id. Every worker keeps as many entries as the
 * whole log may show, since it might have all the newest ones.
 *
 * A command that ran on another shard is sent to its connection's worker as a note, ahead of the
 * reply, because only that worker knows the client's address and name. */
#include "node/operator/admin/slowlog.h"

#include <pthread.h>
#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/text.h"
#include "node/operator/admin/hotkeys.h"
#include "node/operator/admin/latency.h"
#include "node/operator/admin/spans.h"

#define CLIENT_NAME_BYTES_MAX 1024u /* An entry keeps this much of its client's name. */

struct entry {
    struct entry *newer, *older;
    uint64_t id;
    size_t len; /* The length of `wire`. */
    uint8_t wire[];
};
struct slowlog { /* The state of one worker. */
    /* Notes from other shards that ran commands for this worker's connections. */
    struct inbox notes;
    struct entries {
        struct entry *newest, *oldest;
        uint32_t count;
    } of[SLOWLOG_KINDS];
};
struct slowlog_opts slowlog_opts;
static _Atomic uint64_t next_id[SLOWLOG_KINDS];

static struct slowlog *log_of(const struct worker *w)
{
    return module_state(w, slowlog);
}

/* ---- The totals of slow commands, by command id */

static pthread_mutex_t totals_lock = PTHREAD_MUTEX_INITIALIZER;
static struct buf totals = {.tag = MEM_NODE};

static void add_to_totals(uint32_t command_id, uint64_t us)
{
    (void)pthread_mutex_lock(&totals_lock);
    while (totals.len <= command_id * sizeof(struct slowlog_totals))
        buf_add(&totals, &(struct slowlog_totals){.count = 0}, sizeof(struct slowlog_totals));
    struct slowlog_totals *t = (struct slowlog_totals *)(void *)totals.data + command_id;
    *t = (struct slowlog_totals){t->count + 1, t->sum_us + us, us > t->max_us ? us : t->max_us};
    (void)pthread_mutex_unlock(&totals_lock);
}

struct slowlog_totals slowlog_totals_of(uint32_t command_id)
{
    struct slowlog_totals t = {.count = 0};
    (void)pthread_mutex_lock(&totals_lock);
    if (command_id * sizeof t < totals.len)
        memcpy(&t, totals.data + command_id * sizeof t, sizeof t);
    (void)pthread_mutex_unlock(&totals_lock);
    return t;
}

void slowlog_reset_totals(void)
{
    (void)pthread_mutex_lock(&totals_lock);
    buf_free(&totals);
    (void)pthread_mutex_unlock(&totals_lock);
}

/* ---- Recording notable commands */

static void drop_oldest(struct entries *log)
{
    struct entry *e = log->oldest;
    log->oldest = e->newer;
    if (log->oldest != NULL)
        log->oldest->older = NULL;
    else
        log->newest = NULL;
    log->count--;
    mem_free(MEM_NODE, e, sizeof *e + e->len);
}

static void trim(struct entries *log, uint32_t count_max)
{
    while (log->count > count_max)
        drop_oldest(log);
}

static void add_arg(struct reply *r, struct bytes arg)
{
    size_t bytes_max = slowlog_opts.arg_bytes_max;
    if (arg.len <= bytes_max) {
        reply_bulk(r, arg);
        return;
    }
    char more[48];
    int len = snprintf(more, sizeof more, "... (%zu more bytes)", arg.len - bytes_max);
    uint8_t *to = reply_bulk_space(r, bytes_max + (size_t)len);
    memcpy(to, arg.data, bytes_max);
    memcpy(to + bytes_max, more, (size_t)len);
}

static void add_args(struct reply *r, const struct request *rq)
{
    uint32_t args_max = slowlog_opts.args_max;
    bool all = rq->argc <= args_max;
    uint32_t shown = all ? rq->argc : args_max - 1;
    reply_array(r, all ? shown : args_max);
    for (uint32_t i = 0; i < shown; i++)
        add_arg(r, commands_is_secret(rq, i) ? BYTES_LIT("(redacted)") : rq->argv[i]);
    if (all) return;
    char more[48];
    int len = snprintf(more, sizeof more, "... (%u more arguments)", rq->argc - shown);
    reply_bulk(r, bytes_view(more, (size_t)len));
}

/* A command to be logged, on its way to the connection's worker. `args` has its arguments in
 * RESP. */
struct slow_note {
    struct inbox_link link;
    struct for_conn of;
    enum slowlog_kind kind;
    int64_t at_s;
    struct span *span; /* NULL unless the entry is exported. */
    uint64_t amount;   /* Microseconds or bytes, depending on `kind`. */
    size_t len;
    uint8_t args[];
};

static struct span *span_new(const struct worker *w, const struct request *rq, uint64_t duration_us)
{
    struct span *s = mem_alloc(MEM_NODE, sizeof *s);
    *s = (struct span){.command = commands_full_name(rq->spec),
                       .end_us = clock_wall_us(&clock_real),
                       .duration_us = duration_us,
                       .db = rq->key.db,
                       .shard = w->index,
                       .argc = rq->argc};
    uint32_t at = (uint32_t)rq->spec->keys.first;
    if (spans_opts.with_keys && at > 0 && at < rq->argc && rq->argv[at].len > 0) {
        s->key_len =
            (uint32_t)(rq->argv[at].len < sizeof s->key ? rq->argv[at].len : sizeof s->key);
        memcpy(s->key, rq->argv[at].data, s->key_len);
    }
    return s;
}

/* Completes a span with the client's details, which only the connection's worker knows. Then queues
 * a copy for export and frees the span. */
static void export_span(struct span *s, uint64_t id, const struct conn *c)
{
    s->slowlog_id = id;
    if (c != NULL) (void)snprintf(s->client, sizeof s->client, "%s", c->peer);
    if (c != NULL && c->session.name != NULL)
        (void)snprintf(s->client_name, sizeof s->client_name, "%s", c->session.name);
    spans_add(s);
    mem_free(MEM_NODE, s, sizeof *s);
}

static struct slow_note *note_new(const struct request *rq, enum slowlog_kind kind, uint64_t amount)
{
    struct buf args;
    buf_init(&args, MEM_NODE);
    /* These types are encoded alike in RESP2 and RESP3. */
    struct reply r = {.out = &args, .proto = 2};
    add_args(&r, rq);
    struct slow_note *n = mem_alloc(MEM_NODE, sizeof *n + args.len);
    *n = (struct slow_note){.kind = kind,
                            .at_s = clock_wall_us(&clock_real) / 1000000,
                            .amount = amount,
                            .len = args.len};
    memcpy(n->args, args.data, args.len);
    buf_free(&args);
    return n;
}

/* Encodes an entry. `c` is NULL if the connection is closed or the command had none. */
static void write_entry(struct buf *out, uint64_t id, const struct conn *c,
                        const struct slow_note *n)
{
    struct reply r = {.out = out, .proto = 2};
    reply_array(&r, 6);
    reply_i64(&r, (int64_t)id);
    reply_i64(&r, n->at_s);
    reply_i64(&r, (int64_t)n->amount);
    reply_raw(&r, bytes_view(n->args, n->len));
    reply_bulk_text(&r, c != NULL ? c->peer : "");
    const char *name = c != NULL && c->session.name != NULL ? c->session.name : "";
    reply_bulk(&r, bytes_view(name, strnlen(name, CLIENT_NAME_BYTES_MAX)));
}

/* Turns a note into a log entry and frees the note. */
static void keep_note(struct worker *w, const struct conn *c, struct slow_note *n)
{
    struct entries *log = &log_of(w)->of[n->kind];
    uint32_t count_max = slowlog_opts.max_len[n->kind];
    trim(log, count_max > 0 ? count_max - 1 : 0);
    uint64_t id = atomic_fetch_add_explicit(&next_id[n->kind], count_max > 0 || n->span != NULL,
                                            memory_order_relaxed);
    if (n->span != NULL) export_span(n->span, id, c);
    if (count_max > 0) {
        struct buf wire;
        buf_init(&wire, MEM_NODE);
        write_entry(&wire, id, c, n);
        struct entry *e = mem_alloc(MEM_NODE, sizeof *e + wire.len);
        *e = (struct entry){.older = log->newest, .id = id, .len = wire.len};
        memcpy(e->wire, wire.data, wire.len);
        buf_free(&wire);
        if (log->newest != NULL)
            log->newest->newer = e;
        else
            log->oldest = e;
        log->newest = e;
        log->count++;
    }
    mem_free(MEM_NODE, n, sizeof *n + n->len);
}

static const struct conn *conn_of(const struct worker *w, const struct for_conn *of)
{
    const struct conn *c = of->index < w->conns_cap ? w->conns[of->index] : NULL;
    return c != NULL && c->id == of->id ? c : NULL;
}

/* Logs the notes from other shards. This runs before the worker handles their answers, so a
 * command is logged by the time its reply is sent. */
static void take_notes(struct worker *w)
{
    struct inbox_link *link = inbox_take(&log_of(w)->notes);
    while (link != NULL) {
        struct slow_note *n = container_of(link, struct slow_note, link);
        link = link->next;
        keep_note(w, conn_of(w, &n->of), n);
    }
}

static void keep(struct worker *w, const struct request *rq, enum slowlog_kind kind,
                 uint64_t amount)
{
    struct slow_note *n = note_new(rq, kind, amount);
    module_use(MODULE_slowlog);
    n->of = w->running_for;
    if (kind == SLOWLOG_SLOW) add_to_totals(rq->spec->id, amount);
    if (kind == SLOWLOG_SLOW && spans_opts.endpoint[0] != 0) n->span = span_new(w, rq, amount);
    if (w->running != NULL || n->of.id == 0)
        keep_note(w, w->running, n);
    else if (n->of.home == w->index)
        keep_note(w, conn_of(w, &n->of), n);
    else
        /* No wake-up is needed, since the command's answer wakes that worker. */
        inbox_add(&log_of(node.workers[n->of.home])->notes, &n->link);
}

static slowlog_listener *_Atomic listener;
static _Atomic uint64_t listener_ns = UINT64_MAX;

static void on_notable(struct shard *shard, const struct request *rq, uint64_t duration_ns,
                       uint64_t reply_bytes)
{
    struct worker *w = container_of(shard, struct worker, shard);
    if (duration_ns >= listener_ns) listener(shard, rq, duration_ns);
    /* The command is blocked and will run again. */
    if (w->shard.run.wait != NULL && w->shard.run.wait->waits) return;
    const uint64_t amounts[SLOWLOG_KINDS] = {duration_ns / 1000, rq->wire_bytes, reply_bytes};
    latency_judge(w, rq->spec, duration_ns / 1000000);
    if (unlikely(hotkeys_on())) hotkeys_note(w, rq, duration_ns, reply_bytes);
    if (rq->spec->flags & CMD_SKIP_SLOWLOG) return;
    for (enum slowlog_kind kind = 0; kind < SLOWLOG_KINDS; kind++) {
        int64_t from = slowlog_opts.from[kind];
        if (from >= 0 && amounts[kind] >= (uint64_t)from) keep(w, rq, kind, amounts[kind]);
    }
}

static uint64_t slowlog_from(enum slowlog_kind kind)
{
    return slowlog_opts.from[kind] < 0 ? UINT64_MAX : (uint64_t)slowlog_opts.from[kind];
}

/* Publishes the thresholds to the shards. The duration threshold is the lowest that the slow log,
 * the latency monitor or a listener needs. */
void slowlog_apply(void)
{
    uint64_t slow_ns = slowlog_from(SLOWLOG_SLOW), latency_ms = latency_opts.threshold_ms;
    slow_ns = slow_ns > UINT64_MAX / 1000 ? UINT64_MAX : slow_ns * 1000;
    if (latency_ms > 0 && latency_ms < slow_ns / 1000000) slow_ns = latency_ms * 1000000;
    if (listener_ns < slow_ns) slow_ns = listener_ns;
    if (hotkeys_on()) slow_ns = 0;
    stat_set(&node.shared.notable.ns, slow_ns);
    stat_set(&node.shared.notable.request_bytes, slowlog_from(SLOWLOG_LARGE_REQUEST));
    stat_set(&node.shared.notable.reply_bytes, slowlog_from(SLOWLOG_LARGE_REPLY));
}

void slowlog_report_from(uint64_t ns, slowlog_listener *on_slow)
{
    listener = on_slow;
    listener_ns = ns;
    slowlog_apply();
}

static bool open_module(struct worker *w)
{
    w->shard.on_notable = on_notable;
    return true;
}

static void close_module(struct worker *w)
{
    w->shard.on_notable = NULL;
    slowlog_reset_totals();
    take_notes(w);
    for (enum slowlog_kind kind = 0; kind < SLOWLOG_KINDS; kind++)
        slowlog_clear(w, kind);
}

const struct worker_module slowlog_module = {.on_demand = true,
                                             .state_bytes = sizeof(struct slowlog),
                                             .start = spans_start,
                                             .stop = spans_stop,
                                             .open = open_module,
                                             .iteration_begin = take_notes,
                                             .close = close_module};

/* ---- Reading and resetting the logs, for SLOWLOG and COMMANDLOG */

void slowlog_copy(const struct worker *w, enum slowlog_kind kind, uint64_t count_max,
                  struct buf *out)
{
    for (const struct entry *e = log_of(w)->of[kind].newest; e != NULL && count_max > 0;
         e = e->older, count_max--) {
        struct slowlog_head head = {.id = e->id, .len = e->len};
        buf_add(out, &head, sizeof head);
        buf_add(out, e->wire, e->len);
    }
}

uint32_t slowlog_count(const struct worker *w, enum slowlog_kind kind)
{
    return log_of(w)->of[kind].count;
}

void slowlog_clear(struct worker *w, enum slowlog_kind kind)
{
    trim(&log_of(w)->of[kind], 0);
}
