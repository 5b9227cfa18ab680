/* node/data/cdc/client.c: connections that wait for a CDC job or have subscribed, on their worker. A
 * subscription is a series of blocking reads, each pushed as one batch, for as long as the client
 * has credit, that is, not too many unacknowledged events. */
#include "node/data/cdc/client.h"

#include "engines/cdc/images.h"
#include "node/access/acl/acl.h"
#include "node/cluster/member/cluster.h"
#include "node/core/push.h"
#include "node/data/cdc/cdc.h"
#include "node/data/cdc/coordinator.h"
#include "node/data/cdc/ticker.h"
#include "node/data/persistence/renames.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/xxh3.h"
#include "shard/journal/follow.h"

/* If all changes are filtered out, the advanced cursor is still pushed at this interval. */
#define HEARTBEAT_MS 1000
/* The limit on unacknowledged bytes. Even with one more batch, this stays below the output
 * limits of subscribers. */
#define UNACKED_BYTES_MAX (3u << 20)
#define UNCHECKED_BYTES                                                                            \
    (4u << 20)       /* So many bytes of events are sent however full the process is. */
#define LINGER_MS 2u /* Delay between batches for a subscriber that has caught up. */

struct cdc_opts cdc_opts;

struct batch { /* A batch that was pushed but not yet acknowledged. */
    uint64_t cursor_hash, events, bytes;
};
struct client {
    struct conn *conn;
    struct cdc_job *asked; /* The job that the client's current command waits for. */
    const struct cmd_spec *asked_by;
    uint32_t pend;
    const struct cmd_spec *subscribed; /* The command by which the client subscribed, or NULL. */
    /* The subscription's request. Its `limit` is the credit: the most events that may be
     * unacknowledged. */
    struct cdc_request stream;
    bool advances; /* The client subscribed to a CDC slot by name, so CDC.ACK advances that slot. */
    struct cdc_job *reading;
    struct timer linger;
    struct buf batches;
    struct batch unacked; /* Sums over all unacknowledged batches in `batches`. */
};

static struct client *client_of(const struct conn *c)
{
    return c->module[CONN_MODULE(cdc)];
}

static uint32_t *jobs_of(const struct worker *w)
{
    return module_state(w, cdc);
}

/* ---- Submitting jobs and replying with their results. */

static void on_done(struct worker *w, struct cdc_job *job);

static struct cdc_job *submit(struct conn *c, const struct cdc_request *rq)
{
    struct cdc_job *job = mem_alloc(MEM_REPLY, sizeof *job);
    const struct slotmap *map = c->worker->map;
    const struct slotmap_node *me = map != NULL ? &map->nodes[c->worker->map_me] : NULL;
    memset(job, 0, sizeof *job);
    job->rq = *rq;
    job->out.tag = job->text.tag = MEM_REPLY;
    job->done = on_done;
    job->conn = c;
    job->home = c->worker->index;
    if (me != NULL && me->group != SLOTMAP_NONE) {
        job->rq.group = stream_number(&map->groups[me->group].id);
        job->rq.node = stream_number(&me->info.id);
    }
    if (rq->route != CDC_OF_MEMBER) job->rq.view.proto = c->session.proto;
    ++*jobs_of(c->worker);
    (rq->route == CDC_OF_STREAM ? cdc_coordinate : cdc_reader_submit)(job);
    return job;
}

static void abandon(struct cdc_job **job)
{
    if (*job == NULL) return;
    (*job)->conn = NULL;
    (*job)->hurried = true;
    *job = NULL;
}

/* Writes the request's cursor to the reply, and returns a hash of its text. */
static uint64_t reply_cursor(struct reply *r, const struct cdc_request *rq)
{
    struct buf text = {.tag = MEM_REPLY};
    cdc_request_format_cursor(rq, &text);
    reply_bulk(r, buf_bytes(&text));
    uint64_t hash = xxh3(buf_bytes(&text));
    buf_free(&text);
    return hash;
}

/* ---- Subscriptions, which push batches of events. */

bool cdc_is_subscribed(const struct conn *c)
{
    return client_of(c) != NULL && client_of(c)->subscribed != NULL;
}

void cdc_unsubscribe(struct conn *c)
{
    struct client *k = client_of(c);
    if (k == NULL) return;
    abandon(&k->reading);
    timer_cancel(c->worker->shard.reactor.timers, &k->linger);
    k->subscribed = NULL;
    k->batches.len = 0;
    k->unacked = (struct batch){.events = 0};
}

static void read_on(struct client *k)
{
    if (k->reading != NULL || timer_armed(&k->linger) || node.stopping ||
        k->unacked.events >= (uint64_t)k->stream.limit || k->unacked.bytes >= UNACKED_BYTES_MAX)
        return;
    struct cdc_request rq = k->stream;
    rq.verb = CDC_READ;
    rq.start = CDC_FROM_CURSOR;
    rq.limit -= (int64_t)k->unacked.events;
    rq.block_ms = HEARTBEAT_MS;
    k->reading = submit(k->conn, &rq);
}

static void on_linger(struct timer *t)
{
    read_on(container_of(t, struct client, linger));
}

static const char *lost_right(const struct client *k, const struct cmd_spec *spec)
{
    uint16_t user = k->conn->session.user;
    const struct bytes name = bytes_of(spec->name);
    const struct request rq = {.spec = spec, .argv = &name, .argc = 1};
    if (acl_may_all(user) ||
        (acl_check(user, &rq).denied == ACL_OK && acl_refuse_patterns(user, &rq) == NULL))
        return NULL;
    return "NOPERM this user may not read the change stream any more";
}

static void push_batch(struct client *k, struct cdc_job *job, struct reply *r)
{
    const char *error = job->error != NULL ? job->error : lost_right(k, k->subscribed);
    k->reading = NULL;
    /* The subscription survives a temporary outage. */
    if (error != NULL && strncmp(error, "TRYAGAIN", 8) == 0) {
        read_on(k);
        return;
    }
    if (error != NULL) {
        reply_push(r, 2);
        reply_bulk_text(r, "cdc-error");
        reply_bulk_text(r, error);
        conn_push_here(k->conn, buf_bytes(r->out));
        cdc_unsubscribe(k->conn);
        return;
    }
    k->stream.route = job->rq.route; /* It changes where a CDC slot was widened. */
    memcpy(k->stream.slot, job->rq.slot, sizeof k->stream.slot);
    k->stream.cursor = job->rq.cursor;
    k->stream.stream = job->rq.stream;
    if (job->events > 0 || (job->moved && k->batches.len == 0)) {
        reply_push(r, 2 + (int64_t)job->events);
        reply_bulk_text(r, "cdc");
        struct batch b = {reply_cursor(r, &job->rq), job->events, job->out.len};
        buf_add(&k->batches, &b, sizeof b);
        k->unacked.events += b.events;
        k->unacked.bytes += b.bytes;
        reply_raw(r, buf_bytes(&job->out));
        buf_free(&job->out);
        conn_push_here(k->conn, buf_bytes(r->out));
    }
    if (job->events < (uint64_t)job->rq.limit)
        reactor_arm(&k->conn->worker->shard.reactor, &k->linger, LINGER_MS);
    read_on(k);
}

/* Acknowledges all batches up to `cursor` and resumes reading. Returns false if no batch ends at
 * that cursor. */
static bool give_credit(struct client *k, struct bytes cursor)
{
    const struct batch *all = (const void *)k->batches.data;
    size_t count = k->batches.len / sizeof *all, last = 0;
    for (uint64_t hash = xxh3(cursor); last < count && all[last].cursor_hash != hash;)
        last++;
    if (last == count) return false;
    for (size_t i = 0; i <= last; i++) {
        k->unacked.events -= all[i].events;
        k->unacked.bytes -= all[i].bytes;
    }
    buf_consume(&k->batches, (last + 1) * sizeof *all);
    read_on(k);
    return true;
}

void cdc_acknowledge(struct call *call, struct bytes cursor)
{
    struct client *k = client_of(call_conn(call));
    struct cdc_request rq = {.verb = CDC_SLOT_ADVANCE, .block_ms = -1};
    if (k == NULL || k->subscribed == NULL) {
        reply_error(call->reply, "ERR this connection has not subscribed: after CDC.READ use "
                                 "CDC.SLOT ADVANCE name cursor");
    } else if (!cdc_take_cursor(cursor, &rq) || !give_credit(k, cursor)) {
        reply_error(call->reply, "ERR no unacknowledged batch ends there: give the cursor of the "
                                 "last batch that you have handled");
    } else if (!k->advances) {
        reply_ok(call->reply);
    } else {
        memcpy(rq.slot, k->stream.slot, sizeof rq.slot);
        cdc_ask(call, &rq);
    }
}

/* ---- The entry points of the commands. */

bool cdc_take_cursor(struct bytes text, struct cdc_request *rq)
{
    if (cdc_cursor_parse(text, &rq->cursor)) return true;
    rq->route = CDC_OF_STREAM;
    return worker_self()->map != NULL &&
           stream_cursor_parse(text, rq->slot[0] == 0 ? rq->slot : NULL, &rq->stream, &rq->cursor);
}

void cdc_ask(struct call *call, const struct cdc_request *rq)
{
    struct conn *c = call_conn(call);
    const char *error = rq->route == CDC_OF_STREAM ? NULL : cdc_reader_start(c->worker);
    if (error != NULL) {
        reply_error(call->reply, error);
        return;
    }
    struct client *k = client_of(c);
    if (k == NULL) {
        k = c->module[CONN_MODULE(cdc)] = mem_alloc(MEM_CONN, sizeof *k);
        *k = (struct client){.conn = c, .linger.fire = on_linger, .batches.tag = MEM_CONN};
    }
    if (rq->verb == CDC_SUBSCRIBE) k->subscribed = call->spec;
    if (rq->verb == CDC_SUBSCRIBE) k->advances = rq->start == CDC_FROM_SLOT;
    k->pend = conn_pend(c);
    k->asked_by = call->spec;
    k->asked = submit(c, rq);
    conn_wait(c, WAIT_ORDER);
    if (rq->block_ms < 0) return;
    /* This flag shows the client as blocked, and lets a disconnect be noticed. */
    conn_wait(c, WAIT_PAUSE);
    node_count_blocked(1, rq->block_ms > 0);
}

static void stop_waiting(struct client *k)
{
    if (k->asked != NULL && k->asked->rq.block_ms >= 0) {
        conn_resume(k->conn, WAIT_PAUSE);
        node_count_blocked(-1, k->asked->rq.block_ms > 0);
    }
    abandon(&k->asked);
}

static void answer(struct client *k, struct cdc_job *job, struct reply *r)
{
    if (job->error != NULL) {
        reply_error(r, job->error);
        shard_count_error(&k->conn->worker->shard, r->out->data, r->out->len);
    } else if (job->rq.route == CDC_OF_MEMBER) {
        reply_array(r, 4);
        (void)reply_cursor(r, &job->rq);
        reply_i64(r, job->has_more);
        reply_i64(r, (int64_t)job->events);
        reply_bulk(r, buf_bytes(&job->out));
    } else if (job->rq.verb == CDC_READ) {
        reply_array(r, 1 + (int64_t)job->events);
        (void)reply_cursor(r, &job->rq);
    } else if (job->rq.verb != CDC_SLOT_LIST) {
        reply_ok(r);
    }
    if (job->error == NULL && job->rq.route != CDC_OF_MEMBER) reply_raw(r, buf_bytes(&job->out));
    if (job->rq.verb == CDC_SUBSCRIBE) {
        k->stream = job->rq;
        if (job->error == NULL)
            read_on(k);
        else
            k->subscribed = NULL;
    }
    buf_free(&job->out); /* The connection makes another copy. */
    stop_waiting(k);
    conn_answer(k->conn, k->pend, buf_bytes(r->out));
}

static void on_done(struct worker *w, struct cdc_job *job)
{
    if (job->conn != NULL) {
        struct client *k = client_of(job->conn);
        struct buf wire = {.tag = MEM_REPLY};
        if (job == k->asked && job->error == NULL && job->rq.block_ms >= 0)
            job->error = lost_right(k, k->asked_by);
        /* Writes may have filled the process since the events were read. */
        if (job->error == NULL && job->out.len > UNCHECKED_BYTES && !headroom_has(job->out.len))
            job->error = "OOM there is no memory to send these events: try again";
        if (job->events > 0 && job->rq.route == CDC_OF_NODE) flow_commit_wait_output(job->conn);
        (job == k->asked ? answer : push_batch)(
            k, job, &(struct reply){.out = &wire, .proto = job->rq.view.proto});
        buf_free(&wire);
    }
    --*jobs_of(w);
    buf_free(&job->out);
    buf_free(&job->text);
    mem_free(MEM_REPLY, job, sizeof *job);
}

/* Implements CLIENT UNBLOCK. An empty `error` ends the read like a timeout. Returns false if the
 * client is not in CDC.READ BLOCK. */
static bool cdc_unblock(struct conn *c, struct bytes error)
{
    struct client *k = client_of(c);
    if (k == NULL || k->asked == NULL || k->asked->rq.block_ms < 0) return false;
    k->asked->hurried = true;
    if (error.len == 0) return true;
    stop_waiting(k);
    conn_answer(c, k->pend, error);
    return true;
}

/* ---- The hooks that each worker calls. */

static void conn_closed(struct conn *c)
{
    struct client *k = client_of(c);
    if (k == NULL) return;
    cdc_unsubscribe(c);
    stop_waiting(k);
    buf_free(&k->batches);
    mem_free(MEM_CONN, k, sizeof *k);
    c->module[CONN_MODULE(cdc)] = NULL;
}

static bool open_module(struct worker *w)
{
    cdc_max_lag_bytes = cdc_opts.max_lag_bytes;
    cdc_images_switch(&w->shard, cdc_opts.before_images);
    return true;
}

void cdc_settings_changed(void)
{
    if (cdc_opts.before_images) renames_keep_values();
    for (uint32_t i = 0; worker_self() != NULL && i < node.shards; i++)
        (void)open_module(node.workers[i]);
}

/* Starts the reader if CDC slots exist from an earlier run. Their lag must be checked even if
 * their consumers never return. */
static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    cdc_free_idle_coordinators(w);
    if (w->index != 0 || node_loading()) return;
    if (w->shard.journal != NULL &&
        (journal_awaits_holds(node.journal_set) || (w->map != NULL && cdc_group.any_count > 0)))
        (void)cdc_reader_start(w);
}

static bool has_pending_work(const struct worker *w)
{
    return *jobs_of(w) > 0;
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->change_feed = cdc_is_subscribed(c);
}

static bool init(void)
{
    agent_add_flags(cdc_vitals_flags);
    return true;
}

const struct worker_module cdc_module = {.init = init,
                                         .state_bytes = sizeof(uint32_t),
                                         .open = open_module,
                                         .cron = cron,
                                         .conn_closed = conn_closed,
                                         .has_pending_work = has_pending_work,
                                         .close = cdc_free_idle_coordinators,
                                         .conn_reset = cdc_unsubscribe,
                                         .conn_describe = describe,
                                         .conn_unblock = cdc_unblock,
                                         .release_log = cdc_release_log};
const struct worker_module cdc_ticker_module = {
    .cluster_only = true, .iteration_end = ticker_pass, .pending = ticker_has_news};
