/* Sends the invalidations of CLIENT TRACKING. While any client tracks, every shard reports its
 * changes through its watches (shard/db/watch.h). tracked.c knows the readers of each key, and
 * subscribers.c the BCAST clients of each prefix. Each worker notifies its own connections.
 * BCAST clients get one sorted message per prefix and loop iteration. */
#include "node/requests/pubsub/tracking.h"

#include <pthread.h>
#include <stdlib.h>

#include "node/access/workspace/workspace.h"
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/pubsub/subscribers.h"
#include "node/requests/pubsub/tracked.h"
#include "shard/base/memory/account.h"
#include "shard/db/reserved.h"

#define KEEP_BYTES (64u << 10)
/* Each worker copies names several times, outside any account. So it collects only this much of the
 * changes in workspaces for one message, and invalidates all keys in place of a longer name. */
#define TENANT_NAMES_BYTES (256u << 10)

struct trackings { /* Per-worker state. */
    /* This iteration's changes for BCAST clients. Each is a struct changed, followed by the key's
     * name. */
    struct buf news;
    struct buf wire; /* Scratch buffer for one message. */
    bool flushed;    /* A database was flushed. */
    struct tracked_old old;
    struct task free_task;
    /* The worker that sends the current transaction's BCAST changes; see sender_for(). It is valid
     * while worker.txids equals `sender_txids`. */
    struct worker *sender;
    uint64_t sender_txids;
    /* The workers that report_loss() has told, in which batch of pushes, and of which workspace. */
    uint64_t told, told_batch, told_tenant;
};
struct changed {
    uint64_t by;
    size_t len;
};
_Atomic uint64_t tracking_clients;

static struct trackings *trackings_of(const struct worker *w)
{
    return module_state(w, tracking);
}

/* ---- when a key changes, on the thread that holds its shard */

static struct for_conn who_runs(const struct worker *w)
{
    const struct conn *c = w->running;
    if (c == NULL) return w->running_for;
    return (struct for_conn){.id = c->id, .index = c->index, .home = (uint16_t)c->worker->index};
}

static bool is_too_long(struct bytes name)
{
    return name.len > TENANT_NAMES_BYTES && scope_of(name).len > 0;
}

static void report_changes(struct worker *w);

static void invalidate_all(void *worker, const struct page *prefix)
{
    const struct worker *w = worker;
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(&prefix->who, &i)) != NULL;)
        tracking_report(w->conns[e->with], bytes_view(NULL, 0));
}

static void hear_changed(struct worker *w, struct bytes body)
{
    struct buf *news = &trackings_of(w)->news;
    struct bytes key =
        bytes_view(body.data + sizeof(struct changed), body.len - sizeof(struct changed));
    module_use(MODULE_tracking);
    if (unlikely(is_too_long(key))) {
        subscribers_matching(w, CHANNEL_KEYS, key, invalidate_all, NULL, w);
        return;
    }
    buf_add_bytes(news, body);
    if (news->len > TENANT_NAMES_BYTES && scope_of(key).len > 0) report_changes(w);
}

static void invalidate_if_bcast(struct conn *c, void *scope)
{
    if (channel_count(c, CHANNEL_KEYS) > 0 &&
        scope_holds(workspace_scope(c), *(struct bytes *)scope))
        tracking_report(c, bytes_view(NULL, 0));
}

static void hear_of_loss(struct worker *w, struct bytes scope)
{
    worker_each_conn(w, invalidate_if_bcast, &scope);
}

/* Stands in for changes that there is no memory to name. */
static COLD void report_loss(struct worker *w, uint64_t workers, struct bytes scope)
{
    struct trackings *t = trackings_of(w);
    uint64_t tenant = work_memory_for(scope).tenant;
    if (t->told_batch != push_work(w)->batches || t->told_tenant != tenant) t->told = 0;
    t->told_batch = push_work(w)->batches;
    t->told_tenant = tenant;
    workers_notify(w, workers & ~t->told, hear_of_loss, scope);
    t->told |= workers;
}

static void report_prefixes(struct worker *w, struct bytes key, uint64_t by)
{
    struct audience a = {.subscribers = 0};
    audience_add_matching(&a, CHANNEL_KEYS, key);
    if (a.workers == 0) return;
    if (unlikely(!push_has_room(w, key.len))) {
        report_loss(w, a.workers, scope_of(key));
        return;
    }
    struct changed head = {.by = by, .len = key.len};
    struct buf body;
    buf_init(&body, MEM_REPLY);
    buf_add(&body, &head, sizeof head);
    buf_add_bytes(&body, key);
    workers_notify(w, a.workers, hear_changed, buf_bytes(&body));
    buf_free(&body);
}

static void hear_flushed(struct worker *w, struct bytes body)
{
    (void)body;
    module_use(MODULE_tracking);
    trackings_of(w)->flushed = true;
}

static void forget_keys(struct worker *w)
{
    if (tracked_keys() == 0) return;
    tracked_forget_all(&trackings_of(w)->old);
    task_wake(&w->shard.reactor.tasks, &trackings_of(w)->free_task);
}

/* Every shard flushes its own keys, but only shard 0 reports the flush. That suffices, because a
 * client can read from the other shards only once all are done. */
static void report_flushed(struct worker *w)
{
    if (w->index != 0) return;
    forget_keys(w);
    workers_notify(w, shards_all(), hear_flushed, bytes_view(NULL, 0));
}

/* Returns the worker that sends a BCAST change of w's shard. All changes of a transaction on held
 * shards leave through one worker, so that they arrive together. That worker's WAL is part of the
 * transaction, so the changes still wait until the whole transaction is safe. */
static struct worker *sender_for(struct worker *w)
{
    struct worker *self = worker_self();
    if (!self->hold.on || !w->shard.tx.admitted) return w;
    /* A script that took more shards while it ran may already have changed keys on its first shard,
     * so use that shard's worker. */
    if (self->cross.inside) return node.workers[self->cross.home->index];
    struct trackings *t = trackings_of(self);
    if (t->sender == NULL || t->sender_txids != self->txids || !worker_is_held(t->sender))
        t->sender = w;
    t->sender_txids = self->txids;
    return t->sender;
}

static void on_change(void *ctx, const struct db_key *key, bool is_by_read)
{
    struct worker *w = ctx; /* The worker of the key's shard, which may not be this thread's. */
    if (atomic_load_explicit(&tracking_clients, memory_order_relaxed) == 0) return;
    if (key == NULL) {
        report_flushed(w);
        return;
    }
    if (key_is_reserved(key->db, key->name)) return;
    /* NOLOOP must not hide this change, because it ends the tracking that the read has just begun. */
    uint64_t by = is_by_read ? 0 : who_runs(worker_self()).id;
    tracked_changed(w, key->hash, key->name, by);
    if (unlikely(channels_total(CHANNEL_KEYS) > 0)) report_prefixes(sender_for(w), key->name, by);
}

void tracking_listen(struct worker *w)
{
    watch_all(&w->shard.watches, on_change, w);
}

/* ---- notifying a connection of this worker. `keys` is a RESP array, or empty for all keys. */

static const char word[] = "invalidate", channel[] = "__redis__:invalidate";

static void reply_keys(struct reply *reply, struct bytes keys, struct bytes scope)
{
    if (scope.len == 0) {
        reply_raw(reply, keys);
        return;
    }
    int64_t left, len, count = 0;
    struct reply_later later = reply_later(reply, '*');
    for (size_t at = dispatch_wire_head(keys, &left); left-- > 0; at += (size_t)len + 2) {
        at += dispatch_wire_head(bytes_view(keys.data + at, keys.len - at), &len);
        struct bytes key = bytes_view(keys.data + at, (size_t)len);
        if (!scope_holds(scope, key)) continue;
        reply_bulk(reply, scope_strip(key));
        count++;
    }
    reply_later_done(reply, later, count);
}

/* Writes an invalidation to c. In RESP2 only a REDIRECT target gets one, as a pub/sub message,
 * if it subscribes to any channel. */
static void deliver(struct conn *c, struct bytes keys, bool redirected)
{
    struct buf *wire = &trackings_of(c->worker)->wire;
    struct reply reply = {.out = wire, .proto = c->session.proto};
    wire->len = 0;
    /* A message cannot wait, but without its keys it is short and invalidates all. */
    if (keys.len > SMALL_OUTPUT_BYTES && !account_has_spare(c->unread.tenant)) keys.len = 0;
    if (conn_is_peer(c)) {
        /* A replica sends no invalidation for a forwarded client, because the primary sends it. */
        if (!cluster_is_primary(c->worker)) return;
        buf_add_bytes(wire, keys.len > 0 ? BYTES_LIT(">1\r\n") : BYTES_LIT(">0\r\n"));
        buf_add_bytes(wire, keys);
        conn_push_here(c, buf_bytes(wire));
        return;
    }
    if (reply.proto == 3) {
        reply_push(&reply, 2);
        reply_bulk_text(&reply, word);
    } else if (redirected && channel_any(c)) {
        reply_array(&reply, 3);
        reply_bulk_text(&reply, "message");
        reply_bulk_text(&reply, channel);
    } else {
        return;
    }
    if (keys.len > 0)
        reply_keys(&reply, keys, workspace_scope(c));
    else
        reply_null_array(&reply);
    conn_push_here(c, buf_bytes(wire));
    if (wire->cap > KEEP_BYTES) buf_free(wire);
}

static struct conn *find(const struct worker *w, const struct for_conn *of)
{
    struct conn *c = of->index < w->conns_cap ? w->conns[of->index] : NULL;
    return c != NULL && c->id == of->id ? c : NULL;
}

struct redirected {
    struct for_conn from, to;
};

static void hear_broken(struct worker *w, struct bytes body)
{
    struct redirected r;
    memcpy(&r, body.data, sizeof r);
    struct conn *c = find(w, &r.from);
    if (c == NULL || tracking_of(c) == NULL || tracking_of(c)->to.id != r.to.id) return;
    tracking_of(c)->how |= TRACKING_BROKEN;
    if (c->session.proto != 3) return;
    struct buf *wire = &trackings_of(w)->wire;
    struct reply reply = {.out = wire, .proto = 3};
    wire->len = 0;
    reply_push(&reply, 2);
    reply_bulk_text(&reply, "tracking-redir-broken");
    reply_i64(&reply, (int64_t)r.to.id);
    conn_push_here(c, buf_bytes(wire));
}

static void hear_redirected(struct worker *w, struct bytes body)
{
    struct redirected r;
    memcpy(&r, body.data, sizeof r);
    struct conn *c = find(w, &r.to);
    if (c != NULL)
        deliver(c, bytes_view(body.data + sizeof r, body.len - sizeof r), true);
    else
        worker_notify(w, r.from.home, hear_broken, bytes_view(body.data, sizeof r));
}

void tracking_report(struct conn *c, struct bytes keys)
{
    struct worker *w = c->worker;
    const struct tracking *t = tracking_of(c);
    if (t->to.id == 0) {
        deliver(c, keys, false);
        return;
    }
    struct redirected r = {.from = {.id = c->id, .index = c->index, .home = (uint16_t)w->index},
                           .to = t->to};
    struct buf body;
    buf_init(&body, MEM_REPLY);
    buf_add(&body, &r, sizeof r);
    /* Without its keys, the message invalidates all of them. */
    if (!account_must_stop(c->unread.tenant, keys.len)) buf_add_bytes(&body, keys);
    uint64_t before = account_enter(c->unread.tenant);
    worker_notify(w, t->to.home, hear_redirected, buf_bytes(&body));
    (void)account_enter(before);
    buf_free(&body);
}

/* ---- invalidations for keys that were read */

void tracking_hear_key(struct worker *w, struct bytes body)
{
    struct tracking_news news;
    memcpy(&news, body.data, sizeof news);
    size_t readers = news.readers * sizeof(struct entry);
    struct bytes name =
        bytes_view(body.data + sizeof news + readers, body.len - sizeof news - readers);
    struct buf key;
    buf_init(&key, MEM_REPLY);
    struct reply reply = {.out = &key, .proto = 3};
    if (likely(!is_too_long(name) && !news.is_about_all)) {
        reply_array(&reply, 1);
        reply_bulk(&reply, name);
    }
    for (uint64_t i = 0; i < news.readers; i++) {
        struct entry e;
        memcpy(&e, body.data + sizeof news + i * sizeof e, sizeof e);
        struct conn *c = find(w, &(struct for_conn){.id = e.id, .index = (uint32_t)e.with});
        const struct tracking *t = c != NULL ? tracking_of(c) : NULL;
        if (t == NULL || (t->how & TRACKING_BCAST)) continue;
        if ((t->how & TRACKING_NOLOOP) && news.by == e.id) continue;
        tracking_report(c, buf_bytes(&key));
    }
    buf_free(&key);
}

/* ---- BCAST invalidations, once per loop iteration */

struct change_seen {
    struct bytes key;
    uint64_t by;
    const struct page *prefix;
};

static int by_key(const void *a, const void *b)
{
    const struct change_seen *x = a;
    const struct change_seen *y = b;
    return bytes_compare(x->key, y->key);
}

/* Returns the changed keys, sorted and without duplicates. The names point into `news`. */
static struct change_seen *changes_of(struct worker *w, uint32_t *count_out)
{
    const struct buf *news = &trackings_of(w)->news;
    uint32_t n = 0, kept = 0;
    struct changed head;
    for (size_t at = 0; at < news->len; at += sizeof head + head.len, n++)
        memcpy(&head, news->data + at, sizeof head);
    struct change_seen *list = arena_alloc(&w->args, n * sizeof *list);
    n = 0;
    for (size_t at = 0; at < news->len; at += sizeof head + head.len) {
        memcpy(&head, news->data + at, sizeof head);
        list[n++] = (struct change_seen){.key = bytes_view(news->data + at + sizeof head, head.len),
                                         .by = head.by};
    }
    qsort(list, n, sizeof *list, by_key);
    for (uint32_t i = 0; i < n; i++) {
        if (kept == 0 || !bytes_equal(list[kept - 1].key, list[i].key))
            list[kept++] = list[i];
        else if (list[kept - 1].by != list[i].by)
            /* Another client changed the key too, so NOLOOP must not hide it. */
            list[kept - 1].by = 0;
    }
    *count_out = kept;
    return list;
}

/* Writes an array of the keys, leaving out those that only connection `except` changed. Returns
 * false if none remains. */
static bool write_keys(struct buf *out, const struct change_seen *list, uint32_t n, uint64_t except)
{
    struct reply reply = {.out = out, .proto = 3};
    int64_t count = 0;
    out->len = 0;
    struct reply_later later = reply_later(&reply, '*');
    for (uint32_t i = 0; i < n; i++) {
        if (except != 0 && list[i].by == except) continue;
        reply_bulk(&reply, list[i].key);
        count++;
    }
    reply_later_done(&reply, later, count);
    return count > 0;
}

static void report_page(struct worker *w, const struct page *p, const struct change_seen *list,
                        uint32_t n)
{
    struct buf all, others;
    const struct entry *e;
    buf_init(&all, MEM_REPLY);
    buf_init(&others, MEM_REPLY);
    bool any = write_keys(&all, list, n, 0);
    for (uint32_t i = 0; any && (e = idset_next(&p->who, &i)) != NULL;) {
        struct conn *c = w->conns[e->with];
        if (!(tracking_of(c)->how & TRACKING_NOLOOP))
            tracking_report(c, buf_bytes(&all));
        else if (write_keys(&others, list, n, c->id))
            tracking_report(c, buf_bytes(&others));
    }
    buf_free(&all);
    buf_free(&others);
}

static int by_prefix(const void *a, const void *b)
{
    const struct change_seen *x = a;
    const struct change_seen *y = b;
    if (x->prefix == y->prefix) return by_key(x, y);
    return bytes_compare(page_name(x->prefix), page_name(y->prefix));
}

struct matches {
    struct change_seen change;
    struct buf all; /* One struct change_seen for each pair of change and matching prefix. */
};

static void add_match(void *ctx, const struct page *prefix)
{
    struct matches *m = ctx;
    m->change.prefix = prefix;
    buf_add(&m->all, &m->change, sizeof m->change);
}

static void report_changes(struct worker *w)
{
    struct arena_mark mark = arena_mark(&w->args);
    struct matches m = {.all.tag = MEM_REPLY};
    uint32_t n;
    struct change_seen *list = changes_of(w, &n);
    for (uint32_t i = 0; i < n; i++) {
        m.change = list[i];
        subscribers_matching(w, CHANNEL_KEYS, m.change.key, add_match, NULL, &m);
    }
    list = (void *)m.all.data;
    n = (uint32_t)(m.all.len / sizeof *list);
    if (n > 1) qsort(list, n, sizeof *list, by_prefix);
    for (uint32_t from = 0, to = 0; from < n; from = to) {
        while (to < n && list[to].prefix == list[from].prefix)
            to++;
        report_page(w, list[from].prefix, list + from, to - from);
    }
    buf_free(&m.all);
    trackings_of(w)->news.len = 0;
    arena_rewind(&w->args, mark);
}

static void report_all_flushed(struct conn *c, void *ctx)
{
    (void)ctx;
    if (tracking_of(c) != NULL) tracking_report(c, bytes_view(NULL, 0));
}

/* Sends the BCAST invalidations. It runs after push.c has delivered this iteration's changes (see
 * the order in modules.def). */
static void go_on(struct worker *w)
{
    struct trackings *t = trackings_of(w);
    if (unlikely(t->flushed)) {
        t->flushed = false;
        worker_each_conn(w, report_all_flushed, NULL);
    }
    if (unlikely(t->news.len > 0)) report_changes(w);
    if (t->news.cap > KEEP_BYTES) buf_free(&t->news);
}

/* ---- recording reads */

static void read_keys(struct worker *w, const struct for_conn *who, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (!(spec->flags & CMD_READONLY) || spec->spread == SPREAD_SCRIPT) return;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t n = spec_key_positions(spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < n; i++)
        tracked_read(w, who, rq->argv[at[i]]);
    arena_rewind(&w->args, mark);
}

/* The reads of scripts and EXEC are recorded as each command runs. That may be on another
 * worker, which knows only the connection's id, so those ids are kept in a shared set. */
static pthread_mutex_t readers_lock = PTHREAD_MUTEX_INITIALIZER;
static struct idset readers; /* Connections whose scripts and EXECs are tracked. */
static _Atomic uint32_t readers_count;

static void set_reader(struct conn *c, bool reads)
{
    struct tracking *t = tracking_of(c);
    if (t->scripts == reads) return;
    t->scripts = reads;
    (void)pthread_mutex_lock(&readers_lock);
    if (reads)
        (void)idset_add(&readers, c->id, 1);
    else
        (void)idset_drop(&readers, c->id);
    atomic_store_explicit(&readers_count, readers.count, memory_order_relaxed);
    (void)pthread_mutex_unlock(&readers_lock);
}

void tracking_set_keeps(struct conn *c, bool keeps)
{
    struct tracking *t = tracking_of(c);
    if (t == NULL) return;
    t->keeps = keeps;
    set_reader(c, keeps && !(t->how & TRACKING_BCAST));
}

/* True if CLIENT CACHING applies to this request. It applies to the next one that is not a
 * CLIENT subcommand, or to a whole transaction. */
static bool caching_counts(const struct conn *c, struct tracking *t, const struct request *rq)
{
    const uint32_t any = TRACKING_CACHING_YES | TRACKING_CACHING_NO;
    if (!(t->how & any)) return false;
    if (c->commands > t->caching_at + 1) {
        t->how &= ~any;
        return false;
    }
    uint32_t traits = rq->spec->traits;
    if (((c->flags & CONN_MULTI) && !(traits & TRAIT_ENDS_MULTI)) || (traits & TRAIT_KEEPS_CACHING))
        t->caching_at = c->commands;
    return true;
}

static bool may_keep(const struct conn *c, struct tracking *t, const struct request *rq)
{
    bool said = caching_counts(c, t, rq);
    if (t->how & TRACKING_OPTIN) return said && (t->how & TRACKING_CACHING_YES);
    return !said || !(t->how & TRACKING_CACHING_NO);
}

/* True if keys were evicted to make room for c's last write, and c must wait one loop iteration for
 * their invalidations. As in Redis, the invalidations then precede the reply to c's next
 * request. */
static bool waits_for_eviction(struct conn *c, struct tracking *t, const struct request *rq)
{
    struct worker *w = c->worker;
    bool has_written = t->wrote_in_batch != 0 && t->wrote_in_batch != w->batch_id;
    if (has_written) t->wrote_in_batch = 0;
    if (has_written && c->pends_count == 0 && dispatch_evict_now(w)) {
        conn_postpone(c, WAIT_TURN);
        return true;
    }
    if ((rq->spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE)) || (c->flags & CONN_MULTI))
        t->wrote_in_batch = w->batch_id;
    return false;
}

/* Records the keys that a request reads. It may first have to wait for earlier requests. */
static enum admission admit(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    struct tracking *t = tracking_of(c);
    if (t == NULL) return ADMISSION_RUN;
    if (waits_for_eviction(c, t, rq)) return ADMISSION_WAIT;
    if (t->how & TRACKING_BCAST) return ADMISSION_RUN;
    bool keeps = conn_is_peer(c) ? t->keeps : may_keep(c, t, rq);
    t->keeps = keeps;
    if (rq->access & ACCESS_FORWARDED) return ADMISSION_RUN; /* The owner records the reads. */
    /* A queued command is recorded at EXEC. */
    if ((c->flags & CONN_MULTI) && !(rq->spec->flags & CMD_AT_ONCE)) return ADMISSION_RUN;
    bool runs_others = rq->spec->spread == SPREAD_SCRIPT || (c->flags & CONN_MULTI);
    if (runs_others && keeps != t->scripts) {
        /* Wait, because an earlier script may still be running with the old tracking setting. */
        if (c->pends_count > 0) {
            conn_postpone(c, WAIT_ORDER);
            return ADMISSION_WAIT;
        }
        set_reader(c, keeps);
    }
    if (!keeps) return ADMISSION_RUN;
    struct for_conn who = {.id = c->id, .index = c->index, .home = (uint16_t)w->index};
    read_keys(w, &who, rq);
    return ADMISSION_RUN;
}

void tracking_leave(struct conn *c)
{
    struct tracking *t = tracking_of(c);
    if (t == NULL) return;
    set_reader(c, false);
    channel_leave_kind(c, CHANNEL_KEYS, NULL, NULL);
    mem_free(MEM_CONN, t, sizeof *t);
    c->module[CONN_MODULE(tracking)] = NULL;
    if (atomic_fetch_sub_explicit(&tracking_clients, 1, memory_order_relaxed) == 1)
        forget_keys(c->worker); /* The last tracking client is gone, so empty the table. */
    conn_review(c);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool free_old(struct task *t, uint32_t budget_us)
{
    (void)budget_us;
    return tracked_free_some(&container_of(t, struct trackings, free_task)->old);
}

static bool open_module(struct worker *w)
{
    struct trackings *t = trackings_of(w);
    buf_init(&t->news, MEM_REPLY);
    buf_init(&t->wire, MEM_REPLY);
    t->free_task = (struct task){.run = free_old, .name = "tracked keys"};
    return true;
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index == 0) tracked_trim(w); /* The limit may have been lowered. */
    if (w->shard.watches.hear != NULL &&
        atomic_load_explicit(&tracking_clients, memory_order_seq_cst) == 0)
        watch_all(&w->shard.watches, NULL, NULL);
}

static size_t conn_bytes(const struct conn *c)
{
    return tracking_of(c) != NULL ? sizeof *tracking_of(c) : 0;
}

static void close_module(struct worker *w)
{
    struct trackings *t = trackings_of(w);
    buf_free(&t->news);
    buf_free(&t->wire);
    while (tracked_free_some(&t->old)) {
    }
}

static const char *admit_call(struct worker *w, const struct request *rq, bool wrote)
{
    (void)wrote;
    if (atomic_load_explicit(&readers_count, memory_order_relaxed) == 0) return NULL;
    struct for_conn who = who_runs(w);
    (void)pthread_mutex_lock(&readers_lock);
    bool reads = idset_find(&readers, who.id) != NULL;
    (void)pthread_mutex_unlock(&readers_lock);
    if (reads) read_keys(w, &who, rq);
    return NULL;
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    const struct tracking *own = tracking_of(c);
    if (own == NULL) return;
    t->tracks = true;
    t->tracks_prefixes = own->how & TRACKING_BCAST;
    t->tracking_broken = own->how & TRACKING_BROKEN;
    t->tracking_target = own->to.id;
}

const struct worker_module tracking_module = {.on_demand = true,
                                              .state_bytes = sizeof(struct trackings),
                                              .open = open_module,
                                              .go_on = go_on,
                                              .cron = cron,
                                              .conn_closed = tracking_leave,
                                              .conn_bytes = conn_bytes,
                                              .close = close_module,
                                              .admit[ADMIT_TRACKING] = admit,
                                              .admit_call[CALL_TRACKING] = admit_call,
                                              .conn_reset = tracking_leave,
                                              .conn_describe = describe};
