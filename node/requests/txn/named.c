/* The transactions with an id that began on one worker, on that worker. Each has a holder: an inner
 * connection, which is inside an ordinary TXN. So its commands are checked, routed and committed
 * like any others. Its errands run one at a time, and its outcome is kept for a COMMIT that comes again. */
#include "node/requests/txn/named.h"

#include "engines/txn/draft.h"
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/operator/config/config.h"
#include "node/requests/inner/inner.h"
#include "node/requests/txn/txn.h"
#include "shard/base/rng.h"
#include "shard/base/xxh3.h"

#define OUTCOMES_MAX 32768u /* All workers share this limit. */
#define OUTCOME_KEPT_MS 60000u
#define REPLY_KEPT_BYTES (64u << 10)
#define IDLE_GRACE_MS 2000u /* txn.c rolls an idle transaction back first, and counts it. */

#define ABORTED "-EXECABORT the transaction was aborted. Begin a new one\r\n"
#define COMMITTED "-NOTXN the transaction has been committed, and nothing more was changed\r\n"
#define CLOSED NAMED_CONFLICT("the transaction was killed, or its node has changed its role")
#define OUT_OF_STEP                                                                                \
    NAMED_CONFLICT(                                                                                \
        "a numbered request is missing or has come again too late, or the first is not 1")
#define REPEATED                                                                                   \
    NAMED_CONFLICT("the same write has come on two connections, as it does when a client repeats " \
                   "it. To mean it twice, number the requests: TXN DO id/1, TXN DO id/2")

struct named {
    /* Must be first: its callbacks cast it back. Its reply is that of the last step, or once the
     * transaction has ended its outcome. */
    struct inner holder;
    struct worker *worker;
    struct stream_id key;
    uint64_t owner, used_ms;
    struct named *next_ended;
    bool has_ended;
    uint32_t steps;
    uint64_t last_digest;
    struct idtree writes;        /* The sender of each write, by the digest of its text. */
    struct errand *first, *last; /* While the holder is running, it works on the first. */
};

static _Atomic uint32_t open_count;

void named__post(struct worker *to, struct errand *e)
{
    struct all_named *all = named__of(to);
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

/* Closing the holder rolls back whatever it has not committed. */
static void end(struct named *t, struct bytes outcome)
{
    struct worker *w = t->worker;
    struct all_named *all = named__of(w);
    struct buf kept = {.tag = MEM_CONN};
    assert(!t->has_ended);
    buf_add_bytes(&kept, outcome);
    buf_free(&t->holder.reply);
    t->holder.reply = kept;
    t->has_ended = true;
    t->used_ms = reactor_mono_ms(&w->shard.reactor);
    forget_writes(t);
    open_count--;
    *(all->ended_count++ == 0 ? &all->first_ended : &all->last_ended->next_ended) = t;
    all->last_ended = t;
    if (t->holder.conn != NULL) conn_close_now(t->holder.conn);
}

static void forget_outcomes(struct worker *w, uint64_t before_ms)
{
    struct all_named *all = named__of(w);
    while (all->ended_count > 0) {
        struct named *t = all->first_ended;
        if (t->holder.conn != NULL ||
            (t->used_ms >= before_ms && all->ended_count <= OUTCOMES_MAX / node.shards))
            return;
        all->first_ended = t->next_ended;
        all->ended_count--;
        (void)idtree_remove(&all->by_key, t->key);
        buf_free(&t->holder.reply);
        mem_free(MEM_CONN, t, sizeof *t);
    }
}

static void heard(struct inner *i), closed(struct inner *i);

const char *named__begin(struct conn *c, bool read_committed, struct stream_id *key_out)
{
    struct all_named *all = named__of(c->worker);
    if (open_count >= config.maxclients || workspace_has_too_many(c, open_count + 1))
        return "ERR too many open transactions: end them with TXN COMMIT or ABORT, or raise "
               "maxclients";
    struct named *t = mem_alloc(MEM_CONN, sizeof *t);
    *t = (struct named){.holder = {.heard = heard, .closed = closed},
                        .worker = c->worker,
                        .key.ms = ++all->serial,
                        .owner = named__owner(c),
                        .used_ms = reactor_mono_ms(&c->worker->shard.reactor)};
    rng_secret(&t->key.seq, sizeof t->key.seq);
    if (!idtree_try_add(&all->by_key, t->key, t)) {
        mem_free(MEM_CONN, t, sizeof *t);
        return ERR_BUDGET;
    }
    module_use(MODULE_named_txn);
    open_count++;
    const char *error = inner_open(&t->holder, c);
    if (error != NULL)
        end(t, BYTES_LIT(ABORTED));
    else
        txn__begin(t->holder.conn, read_committed);
    *key_out = t->key;
    return error;
}

/* ---- Running errands */

static struct bytes reply_after_end(const struct named *t, enum verb verb)
{
    bool has_committed = t->holder.reply.data[0] != '-';
    if (verb == VERB_COMMIT || verb == VERB_FAIL) return buf_bytes(&t->holder.reply);
    if (has_committed) return BYTES_LIT(COMMITTED);
    bool may_have = bytes_begins(buf_bytes(&t->holder.reply), "-IOERR");
    return verb == VERB_ABORT && !may_have ? BYTES_LIT("+OK\r\n") : buf_bytes(&t->holder.reply);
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
static struct bytes start(struct named *t, const struct errand *e)
{
    const struct order *o = &e->order;
    if (!t->has_ended && (o->verb == VERB_ABORT || o->verb == VERB_FAIL))
        end(t, o->verb == VERB_FAIL ? buf_bytes(&e->text) : BYTES_LIT(ABORTED));
    if (!t->has_ended && !(t->holder.conn->flags & CONN_TXN)) end(t, BYTES_LIT(CLOSED));
    if (t->has_ended) return reply_after_end(t, o->verb);
    uint64_t digest = xxh3(buf_bytes(&e->text));
    t->used_ms = reactor_mono_ms(&t->worker->shard.reactor);
    if (o->step != 0 && o->step == t->steps && digest == t->last_digest && t->holder.reply.len > 0)
        return buf_bytes(&t->holder.reply);
    const char *error = check_step(t, o, digest);
    if (error != NULL) {
        end(t, bytes_of(error));
        return buf_bytes(&t->holder.reply);
    }
    t->steps++;
    t->last_digest = digest;
    t->holder.conn->session.proto = o->proto;
    inner_send(&t->holder, buf_bytes(&e->text), 1);
    return BYTES_LIT("");
}

static struct errand *take_first(struct named *t)
{
    struct errand *e = t->first;
    t->first = e->next;
    return e;
}

static void serve(struct named *t)
{
    while (t->first != NULL && !t->holder.is_running) {
        struct bytes reply = start(t, t->first);
        if (reply.len > 0) answer(take_first(t), reply);
    }
}

static void heard(struct inner *i)
{
    struct named *t = (struct named *)i;
    struct errand *e = take_first(t);
    t->used_ms = reactor_mono_ms(&t->worker->shard.reactor);
    if (e->order.verb == VERB_COMMIT) end(t, buf_bytes(&i->reply));
    if (i->reply.len <= REPLY_KEPT_BYTES) {
        answer(e, buf_bytes(&i->reply));
    } else {
        buf_free(&e->text);
        e->text = i->reply;
        buf_init(&i->reply, MEM_CONN);
        e->is_answered = true;
        named__post(e->home, e);
    }
    serve(t);
}

static void closed(struct inner *i)
{
    struct named *t = (struct named *)i;
    bool commits = i->is_running && t->first->order.verb == VERB_COMMIT;
    if (!t->has_ended) end(t, commits ? BYTES_LIT(NAMED_OUTCOME_UNKNOWN) : BYTES_LIT(CLOSED));
    i->is_running = false;
    serve(t);
}

static void receive(struct worker *w, struct errand *e)
{
    struct named *t = idtree_find(&named__of(w)->by_key, e->order.key);
    if (t == NULL || t->owner != e->order.owner) {
        answer(e, BYTES_LIT(NAMED_UNKNOWN));
        return;
    }
    e->next = NULL;
    *(t->first == NULL ? &t->first : &t->last->next) = e;
    t->last = e;
    serve(t);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

void named__go_on(struct worker *w)
{
    struct all_named *all = named__of(w);
    struct errand *arrived = NULL;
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

bool named__pending(const struct worker *w)
{
    return named__of(w)->inbox != NULL;
}

static void time_out(struct conn *c, void *ctx)
{
    struct named *t = (struct named *)inner_of(c);
    (void)ctx;
    if (t == NULL || t->holder.heard != heard || t->holder.is_running || t->has_ended) return;
    uint64_t idle_ms = reactor_mono_ms(&c->worker->shard.reactor) - t->used_ms;
    if (idle_ms > (uint64_t)txn_settings.idle_s * 1000 + IDLE_GRACE_MS)
        end(t, BYTES_LIT("-" TXN_IDLE_ERROR "\r\n"));
}

void named__cron(struct worker *w, int64_t now_ms)
{
    uint64_t mono_ms = reactor_mono_ms(&w->shard.reactor);
    (void)now_ms;
    if (named__of(w)->by_key.count > named__of(w)->ended_count && txn_settings.idle_s > 0)
        worker_each_conn(w, time_out, NULL);
    if (mono_ms > OUTCOME_KEPT_MS) forget_outcomes(w, mono_ms - OUTCOME_KEPT_MS);
}

bool named__open(struct worker *w)
{
    return pthread_mutex_init(&named__of(w)->lock, NULL) == 0;
}

void named__close(struct worker *w)
{
    forget_outcomes(w, UINT64_MAX);
}
