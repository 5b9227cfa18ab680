/* The transactions with an id that began on one worker, on that worker. Each has a holder: a connection
 * without a socket, which is inside an ordinary TXN. So its commands are checked, routed and committed
 * like any others. Its errands run one at a time, and its outcome is kept for a COMMIT that comes again. */
#include "node/requests/txn/named.h"

#include <pthread.h>

#include "engines/txn/draft.h"
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/client.h"
#include "node/operator/config/config.h"
#include "node/requests/txn/txn.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"
#include "shard/resp/scan.h"

#define OUTCOMES_MAX 32768u /* Of all workers together. */
#define OUTCOME_KEPT_MS 60000u
#define REPLY_KEPT_BYTES (64u << 10)
#define IDLE_GRACE_MS 2000u /* txn.c rolls an idle transaction back first, and counts it. */

#define ABORTED "-EXECABORT the transaction was aborted. Begin a new one\r\n"
#define COMMITTED "-NOTXN the transaction has been committed, and nothing more was changed\r\n"
#define CLOSED NAMED_CONFLICT("the transaction was killed, or its node has changed its role")
#define OUT_OF_STEP NAMED_CONFLICT("a numbered request is missing, or has come again too late")
#define REPEATED                                                                                   \
    NAMED_CONFLICT("the same write has come on two connections, as it does when a client repeats " \
                   "it. To mean it twice, number the requests: TXN DO id/1, TXN DO id/2")

struct named {
    struct stream_id key;
    uint64_t owner, used_ms;
    struct conn *holder; /* NULL once it is freed. */
    struct named *next_due, *next_ended;
    bool is_due, has_ended, is_running, holder_has_sent, holder_is_closed;
    uint32_t steps;
    uint64_t last_digest;
    struct idtree writes;        /* The sender of each write, by the digest of its text. */
    struct errand *first, *last; /* With is_running, the holder works on the first. */
    struct buf reply;            /* That of the last step, or once it has ended the outcome. */
    struct resp_scan scan;
    size_t scanned;
};

struct all_named { /* Per-worker state. */
    struct io io;
    struct idtree by_key;
    uint64_t serial, holders, ended_count;
    struct named *due, *first_ended, *last_ended;
    pthread_mutex_t lock; /* Guards the inbox. */
    struct errand *_Atomic inbox, *inbox_last;
};

static _Atomic uint32_t open_count;

static struct all_named *all_of(const struct worker *w)
{
    return module_state(w, named_txn);
}

static struct named *held_by(const struct conn *c)
{
    return c->module[CONN_MODULE(named_txn)];
}

void named__post(struct worker *to, struct errand *e)
{
    struct all_named *all = all_of(to);
    module_use(MODULE_named_txn);
    e->next = NULL;
    (void)pthread_mutex_lock(&all->lock);
    if (all->inbox == NULL)
        all->inbox = e;
    else
        all->inbox_last->next = e;
    all->inbox_last = e;
    (void)pthread_mutex_unlock(&all->lock);
    if (!worker_is_self(to)) reactor_wake(&to->shard.reactor);
}

static void answer(struct errand *e, struct bytes reply)
{
    e->text.len = 0;
    buf_add_bytes(&e->text, reply);
    e->is_answered = true;
    named__post(e->home, e);
}

/* ---- The holder's stream. Its events may not be raised from inside these calls, so serve() does that. */

static struct named *make_due(struct io_stream *s)
{
    struct conn *c = container_of(s, struct conn, stream);
    struct named *t = held_by(c);
    struct all_named *all = all_of(c->worker);
    if (!t->is_due) {
        t->next_due = all->due;
        all->due = t;
    }
    t->is_due = true;
    if (!worker_is_self(c->worker)) reactor_wake(&c->worker->shard.reactor);
    return t;
}

static void stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    struct named *t = make_due(s);
    (void)io;
    if (t->is_running) buf_add(&t->reply, data, len);
    s->send_left = 0;
    t->holder_has_sent = true;
}

static void stream_close(struct io *io, struct io_stream *s)
{
    (void)io;
    make_due(s)->holder_is_closed = true;
}

static void stream_ignore(struct io *io, struct io_stream *s)
{
    (void)io, (void)s;
}

static const struct io_ops holder_ops = {.stream_send = stream_send,
                                         .stream_close = stream_close,
                                         .stream_pause = stream_ignore,
                                         .stream_resume = stream_ignore};

/* ---- Beginning and ending */

uint64_t named__owner(const struct conn *c)
{
    return xxh3(bytes_of(acl_user_name(c->session.user))) * 3 + xxh3(scope_bytes(&c->scope));
}

static void forget_writes(struct named *t)
{
    while (t->writes.count > 0)
        idtree_free_leaf(idtree_take_leaf(&t->writes));
}

/* Closing the holder rolls back whatever it has not committed. An empty outcome means t->reply. */
static void end(struct worker *w, struct named *t, struct bytes outcome)
{
    struct all_named *all = all_of(w);
    struct buf kept = {.tag = MEM_CONN};
    assert(!t->has_ended);
    if (outcome.len == 0) outcome = buf_bytes(&t->reply);
    buf_add_bytes(&kept, outcome);
    buf_free(&t->reply);
    t->reply = kept;
    t->has_ended = true;
    t->used_ms = reactor_mono_ms(&w->shard.reactor);
    forget_writes(t);
    open_count--;
    *(all->ended_count++ == 0 ? &all->first_ended : &all->last_ended->next_ended) = t;
    all->last_ended = t;
    conn_close_now(t->holder);
}

static void forget_outcomes(struct worker *w, uint64_t before_ms)
{
    struct all_named *all = all_of(w);
    while (all->ended_count > 0) {
        struct named *t = all->first_ended;
        if (t->holder != NULL || t->is_due ||
            (t->used_ms >= before_ms && all->ended_count <= OUTCOMES_MAX / node.shards))
            return;
        all->first_ended = t->next_ended;
        all->ended_count--;
        (void)idtree_remove(&all->by_key, t->key);
        buf_free(&t->reply);
        mem_free(MEM_CONN, t, sizeof *t);
    }
}

static struct conn *open_holder(const struct conn *c, struct named *t)
{
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    struct conn *holder = conn__open_carried(c->worker, &all_of(c->worker)->io, c->peer);
    holder->module[CONN_MODULE(named_txn)] = t;
    holder->session = (struct session){.db = c->session.db,
                                       .proto = c->session.proto,
                                       .user = c->session.user,
                                       .authenticated = true,
                                       .access = c->session.access & ACCESS_NO_TOUCH,
                                       .readonly = c->session.readonly,
                                       .wants_proxy = true};
    if (fc != NULL) flow__client(holder)->durability = fc->durability;
    all_of(c->worker)->holders++;
    return holder;
}

const char *named__begin(struct conn *c, bool read_committed, struct stream_id *key_out)
{
    struct all_named *all = all_of(c->worker);
    if (open_count >= config.maxclients)
        return "ERR too many open transactions: end them with TXN COMMIT or ABORT, or raise "
               "maxclients";
    struct named *t = mem_alloc(MEM_CONN, sizeof *t);
    *t = (struct named){.key.ms = ++all->serial,
                        .owner = named__owner(c),
                        .used_ms = reactor_mono_ms(&c->worker->shard.reactor),
                        .reply.tag = MEM_CONN};
    rng_secret(&t->key.seq, sizeof t->key.seq);
    if (!idtree_try_add(&all->by_key, t->key, t)) {
        mem_free(MEM_CONN, t, sizeof *t);
        return ERR_BUDGET;
    }
    module_use(MODULE_named_txn);
    open_count++;
    t->holder = open_holder(c, t);
    const char *error =
        workspace_is_bound(c) ? workspace_bind(t->holder, workspace_scope(c)) : NULL;
    if (error != NULL)
        end(c->worker, t, BYTES_LIT(ABORTED));
    else
        txn__begin(t->holder, read_committed);
    *key_out = t->key;
    return error;
}

/* ---- Running errands */

static struct bytes reply_after_end(const struct named *t, enum verb verb)
{
    bool has_committed = t->reply.data[0] != '-';
    if (verb == VERB_COMMIT || verb == VERB_FAIL) return buf_bytes(&t->reply);
    if (has_committed) return BYTES_LIT(COMMITTED);
    bool may_have = bytes_begins(buf_bytes(&t->reply), "-IOERR");
    return verb == VERB_ABORT && !may_have ? BYTES_LIT("+OK\r\n") : buf_bytes(&t->reply);
}

/* A client that has lost a reply sends the command again on another connection. Without a number that
 * cannot be told from a second command. Returns NULL, or the error that ends the transaction. */
static const char *check_step(struct named *t, const struct order *o, uint64_t digest)
{
    const struct stream_id write = {digest, 0};
    if (o->step != 0) return o->step == t->steps + 1 ? NULL : OUT_OF_STEP;
    if (!o->writes) return NULL;
    void *sender = (void *)(uintptr_t)o->sender, *first = idtree_find(&t->writes, write);
    if (first != NULL) return first == sender ? NULL : REPEATED;
    return idtree_try_add(&t->writes, write, sender) ? NULL : "-" ERR_BUDGET "\r\n";
}

/* Returns the errand's reply, or nothing if the holder has begun to run it. */
static struct bytes start(struct worker *w, struct named *t, const struct errand *e)
{
    const struct order *o = &e->order;
    if (!t->has_ended && (o->verb == VERB_ABORT || o->verb == VERB_FAIL))
        end(w, t, o->verb == VERB_FAIL ? buf_bytes(&e->text) : BYTES_LIT(ABORTED));
    if (!t->has_ended && !(t->holder->flags & CONN_TXN)) end(w, t, BYTES_LIT(CLOSED));
    if (t->has_ended) return reply_after_end(t, o->verb);
    uint64_t digest = xxh3(buf_bytes(&e->text));
    t->used_ms = reactor_mono_ms(&w->shard.reactor);
    if (o->step != 0 && o->step == t->steps && digest == t->last_digest && t->reply.len > 0)
        return buf_bytes(&t->reply);
    const char *error = check_step(t, o, digest);
    if (error != NULL) {
        end(w, t, bytes_of(error));
        return buf_bytes(&t->reply);
    }
    t->steps++;
    t->last_digest = digest;
    t->is_running = true;
    t->scanned = t->reply.len = 0;
    t->scan = RESP_SCAN_ONE;
    t->holder->session.proto = o->proto;
    t->holder->stream.events->on_data(&t->holder->stream, e->text.data, e->text.len);
    return BYTES_LIT("");
}

static struct errand *take_first(struct named *t)
{
    struct errand *e = t->first;
    t->first = e->next;
    t->is_running = false;
    return e;
}

static bool has_whole_reply(struct named *t)
{
    if (!t->is_running || t->reply.len == t->scanned) return false;
    int64_t len =
        resp_scan(&t->scan, bytes_view(t->reply.data + t->scanned, t->reply.len - t->scanned));
    assert(len >= 0);
    t->scanned += (size_t)len;
    return resp_scan_is_done(&t->scan);
}

static void finish(struct worker *w, struct named *t)
{
    struct errand *e = take_first(t);
    t->used_ms = reactor_mono_ms(&w->shard.reactor);
    if (e->order.verb == VERB_COMMIT) end(w, t, BYTES_LIT(""));
    if (t->reply.len <= REPLY_KEPT_BYTES) {
        answer(e, buf_bytes(&t->reply));
        return;
    }
    buf_free(&e->text);
    e->text = t->reply;
    buf_init(&t->reply, MEM_CONN);
    e->is_answered = true;
    named__post(e->home, e);
}

static void free_holder(struct worker *w, struct named *t)
{
    bool commits = t->is_running && t->first->order.verb == VERB_COMMIT;
    if (!t->has_ended) end(w, t, commits ? BYTES_LIT(NAMED_OUTCOME_UNKNOWN) : BYTES_LIT(CLOSED));
    t->is_running = t->holder_is_closed = t->holder_has_sent = false;
    t->holder->stream.events->on_gone(&t->holder->stream);
    t->holder = NULL;
    all_of(w)->holders--;
}

static void serve(struct worker *w, struct named *t)
{
    while (t->holder_has_sent && !(t->holder->flags & CONN_CLOSING)) {
        t->holder_has_sent = false;
        t->holder->stream.events->on_sent(&t->holder->stream, 0);
    }
    if (has_whole_reply(t)) finish(w, t);
    if (t->holder_is_closed) free_holder(w, t);
    while (t->first != NULL && !t->is_running) {
        struct bytes reply = start(w, t, t->first);
        if (reply.len > 0) answer(take_first(t), reply);
    }
}

static void receive(struct worker *w, struct errand *e)
{
    struct named *t = idtree_find(&all_of(w)->by_key, e->order.key);
    if (t == NULL || t->owner != e->order.owner) {
        answer(e, BYTES_LIT(NAMED_UNKNOWN));
        return;
    }
    e->next = NULL;
    *(t->first == NULL ? &t->first : &t->last->next) = e;
    t->last = e;
    serve(w, t);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static void close_holder(struct conn *c, void *ctx)
{
    (void)ctx;
    if (held_by(c) != NULL) conn_close_now(c);
}

static void go_on(struct worker *w)
{
    struct all_named *all = all_of(w);
    struct errand *arrived = NULL;
    if (w->stage != WORKER_RUNS && all->holders > 0) worker_each_conn(w, close_holder, NULL);
    for (struct named *t; (t = all->due) != NULL;) {
        all->due = t->next_due;
        t->is_due = false;
        serve(w, t);
    }
    if (all->inbox != NULL) {
        (void)pthread_mutex_lock(&all->lock);
        arrived = atomic_exchange(&all->inbox, NULL);
        (void)pthread_mutex_unlock(&all->lock);
    }
    for (struct errand *e; (e = arrived) != NULL;) {
        arrived = e->next;
        e->is_answered ? named__come_home(e) : receive(w, e);
    }
    forget_outcomes(w, 0);
}

static bool pending(const struct worker *w)
{
    return all_of(w)->due != NULL || all_of(w)->inbox != NULL;
}

static void time_out(struct conn *c, void *ctx)
{
    struct named *t = held_by(c);
    (void)ctx;
    if (t == NULL || t->is_running || t->has_ended) return;
    uint64_t idle_ms = reactor_mono_ms(&c->worker->shard.reactor) - t->used_ms;
    if (idle_ms > (uint64_t)txn_settings.idle_s * 1000 + IDLE_GRACE_MS)
        end(c->worker, t, BYTES_LIT("-" TXN_IDLE_ERROR "\r\n"));
}

static void cron(struct worker *w, int64_t now_ms)
{
    uint64_t mono_ms = reactor_mono_ms(&w->shard.reactor);
    (void)now_ms;
    if (all_of(w)->holders > 0 && txn_settings.idle_s > 0) worker_each_conn(w, time_out, NULL);
    if (mono_ms > OUTCOME_KEPT_MS) forget_outcomes(w, mono_ms - OUTCOME_KEPT_MS);
}

static bool open_module(struct worker *w)
{
    all_of(w)->io.ops = &holder_ops;
    return pthread_mutex_init(&all_of(w)->lock, NULL) == 0;
}

static void close_module(struct worker *w)
{
    forget_outcomes(w, UINT64_MAX);
}

const struct worker_module named_txn_module = {.state_bytes = sizeof(struct all_named),
                                               .on_demand = true,
                                               .open = open_module,
                                               .go_on = go_on,
                                               .pending = pending,
                                               .cron = cron,
                                               .close = close_module};
