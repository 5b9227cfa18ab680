/* Subscriptions are kept at two levels. Each worker has a private table of its subscribed
 * connections. A node-wide registry, under read-write locks, counts the subscribers on each
 * worker. So PUBLISH knows its reply at once on any thread, and sends only to workers with
 * subscribers. A subscriber is in both tables before it gets its confirmation, so it misses
 * nothing published after that. */
#include "node/requests/pubsub/subscribers.h"

#include <pthread.h>

#include <stdio.h>

#include "node/core/commands.h"
#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/matcher.h"
#include "shard/base/clock.h"
#include "shard/base/hash.h"
#include "shard/base/memory/account.h"

/* ---- A table of subscribed names of one kind, such as channels or patterns */

struct names {
    struct book book;
    /* Finds the names that match a text. Used only for patterns and prefixes. */
    struct matcher matcher;
};

static bool is_matched(enum channel_kind kind)
{
    return kind == CHANNEL_PATTERN || kind == CHANNEL_KEYS;
}

/* Finds or creates a name's entry (book.h). An entry without subscribers is new. Returns NULL if
 * memory runs out. */
static struct page *open_name(struct names *n, enum channel_kind kind, uint64_t hash,
                              struct bytes name)
{
    struct page *p = book_open(&n->book, hash, name);
    if (p == NULL || p->who.count > 0 || !is_matched(kind)) return p;
    if (matcher_add(&n->matcher, kind == CHANNEL_PATTERN, p)) return p;
    book_close(&n->book, p);
    return NULL;
}

static void close_name(struct names *n, enum channel_kind kind, struct page *p)
{
    if (is_matched(kind)) matcher_drop(&n->matcher, kind == CHANNEL_PATTERN, p);
    book_close(&n->book, p);
}

/* ---- The node-wide registry. For each name, it maps worker index + 1 to that worker's number of
 * subscribers. */

#define SHELVES 16u /* Lock stripes, so that publishers rarely contend. */
struct shelf {
    _Alignas(64) pthread_rwlock_t lock;
    struct names names;
};
#define SHELF {.lock = PTHREAD_RWLOCK_INITIALIZER}
static struct shelf shelves[CHANNEL_KINDS][SHELVES] = {
    [0 ... CHANNEL_KINDS - 1] = {[0 ... SHELVES - 1] = SHELF}};
static _Atomic uint64_t totals[CHANNEL_KINDS]; /* Number of names in the registry. */

/* All patterns share one stripe, and so do all prefixes, because one matcher must see them all. */
static struct shelf *shelf_of(enum channel_kind kind, uint64_t hash)
{
    return &shelves[kind][is_matched(kind) ? 0 : hash >> 60];
}
static_assert(SHELVES == 1u << (64 - 60), "the hash has a shelf");

static bool enter(enum channel_kind kind, uint64_t hash, struct bytes name, uint32_t worker)
{
    struct shelf *s = shelf_of(kind, hash);
    (void)pthread_rwlock_wrlock(&s->lock);
    struct page *p = open_name(&s->names, kind, hash, name);
    if (p != NULL) {
        if (p->who.count == 0) p->since_ns = clock_mono_ns(&clock_real);
        if (p->who.count == 0) atomic_fetch_add_explicit(&totals[kind], 1, memory_order_seq_cst);
        if (p->who.count == 0 && kind != CHANNEL_KEYS) atomic_fetch_add(&push_channels, 1);
        if (!idset_add(&p->who, worker + 1, 1)) idset_find(&p->who, worker + 1)->with++;
    }
    (void)pthread_rwlock_unlock(&s->lock);
    return p != NULL;
}

static void strike(enum channel_kind kind, const struct page *mine, uint32_t worker)
{
    struct shelf *s = shelf_of(kind, mine->hash);
    (void)pthread_rwlock_wrlock(&s->lock);
    struct page *p = book_find(&s->names.book, mine->hash, page_name(mine));
    if (--idset_find(&p->who, worker + 1)->with == 0) (void)idset_drop(&p->who, worker + 1);
    if (p->who.count == 0) {
        close_name(&s->names, kind, p);
        atomic_fetch_sub_explicit(&totals[kind], 1, memory_order_relaxed);
        if (kind != CHANNEL_KEYS) atomic_fetch_sub(&push_channels, 1);
    }
    (void)pthread_rwlock_unlock(&s->lock);
}

static void add_page(void *audience, const struct page *p)
{
    struct audience *a = audience;
    const struct entry *e;
    if (unlikely(a->each != NULL)) a->each(a->ctx, p);
    for (uint32_t i = 0; (e = idset_next(&p->who, &i)) != NULL;) {
        a->subscribers += e->with;
        a->workers |= UINT64_C(1) << (e->id - 1);
    }
}

static void add_undecided(void *audience, const struct page *p)
{
    ((struct audience *)audience)->is_too_costly = true;
    add_page(audience, p);
}

void audience_add(struct audience *a, enum channel_kind kind, uint64_t hash, struct bytes name)
{
    if (channels_total(kind) == 0) return;
    struct shelf *s = shelf_of(kind, hash);
    (void)pthread_rwlock_rdlock(&s->lock);
    const struct page *p = book_find(&s->names.book, hash, name);
    if (p != NULL) add_page(a, p);
    (void)pthread_rwlock_unlock(&s->lock);
}

void audience_add_matching(struct audience *a, enum channel_kind kind, struct bytes text)
{
    if (channels_total(kind) == 0) return;
    struct shelf *s = shelf_of(kind, 0);
    (void)pthread_rwlock_rdlock(&s->lock);
    matcher_each(&s->names.matcher, kind == CHANNEL_PATTERN, text, add_page, add_undecided, a);
    (void)pthread_rwlock_unlock(&s->lock);
}

uint64_t channels_total(enum channel_kind kind)
{
    return atomic_load_explicit(&totals[kind], memory_order_seq_cst);
}

uint64_t channel_subscribers(enum channel_kind kind, struct bytes name)
{
    struct audience a = {.subscribers = 0};
    audience_add(&a, kind, hash_bytes(name), name);
    return a.subscribers;
}

void channels_each(enum channel_kind kind, void (*each)(void *ctx, struct bytes name), void *ctx)
{
    for (uint32_t k = 0; k < SHELVES; k++) {
        struct shelf *s = &shelves[kind][k];
        (void)pthread_rwlock_rdlock(&s->lock);
        for (uint32_t i = 0; i < s->names.book.chains; i++)
            for (const struct page *p = s->names.book.chain[i]; p != NULL; p = p->next)
                each(ctx, page_name(p));
        (void)pthread_rwlock_unlock(&s->lock);
    }
}

/* ---- Subscribing and unsubscribing a connection */

struct subscribers { /* Per-worker state. */
    /* For each name, a map from a connection's id to its index. */
    struct names names[CHANNEL_KINDS];
};
/* Per-connection state: the addresses of its names' entries in the worker's tables. */
struct subscriptions {
    struct idset of[CHANNEL_KINDS];
    size_t names_bytes;
    uint64_t waited; /* The conn.commands of the last request that channel_waits_once() delayed. */
};

static struct names *names_of(const struct worker *w, enum channel_kind kind)
{
    struct subscribers *s = module_state(w, subscribers);
    return &s->names[kind];
}

const struct page *subscribers_find(const struct worker *w, enum channel_kind kind, uint64_t hash,
                                    struct bytes name)
{
    return book_find(&names_of(w, kind)->book, hash, name);
}

void subscribers_matching(const struct worker *w, enum channel_kind kind, struct bytes text,
                          matcher_found *each, matcher_found *undecided, void *ctx)
{
    matcher_each(&names_of(w, kind)->matcher, kind == CHANNEL_PATTERN, text, each, undecided, ctx);
}

/* Returns NULL if c has no subscriptions. */
static struct subscriptions *subscriptions_of(const struct conn *c)
{
    return c->module[CONN_MODULE(subscribers)];
}

uint32_t channel_count(const struct conn *c, enum channel_kind kind)
{
    const struct subscriptions *s = subscriptions_of(c);
    return s == NULL ? 0 : s->of[kind].count;
}

bool channel_any(const struct conn *c)
{
    const struct subscriptions *s = subscriptions_of(c);
    return s != NULL && (s->of[CHANNEL_PLAIN].count > 0 || s->of[CHANNEL_PATTERN].count > 0 ||
                         s->of[CHANNEL_SHARD].count > 0);
}

bool channel_waits_once(struct conn *c)
{
    struct subscriptions *s = subscriptions_of(c);
    if (s == NULL || s->waited == c->commands) return false;
    s->waited = c->commands;
    return true;
}

/* A peer's client has been admitted on its own node, and tracked prefixes have been as a whole. */
static bool has_room(const struct conn *c, enum channel_kind kind)
{
    return conn_is_peer(c) || (kind == CHANNEL_KEYS ? !account_must_stop(c->unread.tenant, 0)
                                                    : account_has_room(c->unread.tenant, 0));
}

enum channel_outcome channel_subscribe(struct conn *c, enum channel_kind kind, struct bytes name)
{
    struct names *names = names_of(c->worker, kind);
    uint64_t hash = hash_bytes(name);
    struct page *p = open_name(names, kind, hash, name);
    if (p == NULL) return CHANNEL_NOMEM;
    if (idset_find(&p->who, c->id) != NULL) return CHANNEL_HAD;
    if (!has_room(c, kind) || !enter(kind, hash, name, c->worker->index)) {
        if (p->who.count == 0) close_name(names, kind, p);
        return CHANNEL_NOMEM;
    }
    if (subscriptions_of(c) == NULL)
        c->module[CONN_MODULE(subscribers)] = mem_zalloc(MEM_CONN, sizeof(struct subscriptions));
    (void)idset_add(&p->who, c->id, c->index);
    (void)idset_add(&subscriptions_of(c)->of[kind], (uintptr_t)p, 0);
    subscriptions_of(c)->names_bytes += p->len;
    conn_review(c);
    return CHANNEL_NEW;
}

/* Removes c from the entry p and from the registry. The caller removes p from c's own set. */
static void leave(struct conn *c, enum channel_kind kind, struct page *p)
{
    subscriptions_of(c)->names_bytes -= p->len;
    (void)idset_drop(&p->who, c->id);
    strike(kind, p, c->worker->index);
    if (p->who.count == 0) close_name(names_of(c->worker, kind), kind, p);
}

static void forget_if_none(struct conn *c)
{
    struct subscriptions *s = subscriptions_of(c);
    for (uint32_t kind = 0; kind < CHANNEL_KINDS; kind++)
        if (s->of[kind].count > 0) return;
    mem_free(MEM_CONN, s, sizeof *s);
    c->module[CONN_MODULE(subscribers)] = NULL;
    conn_review(c);
}

bool channel_unsubscribe(struct conn *c, enum channel_kind kind, struct bytes name)
{
    if (subscriptions_of(c) == NULL) return false;
    struct page *p = book_find(&names_of(c->worker, kind)->book, hash_bytes(name), name);
    if (p == NULL || idset_find(&p->who, c->id) == NULL) return false;
    (void)idset_drop(&subscriptions_of(c)->of[kind], (uintptr_t)p);
    leave(c, kind, p);
    forget_if_none(c);
    return true;
}

void channel_each_of(const struct conn *c, enum channel_kind kind,
                     void (*each)(void *ctx, struct bytes name), void *ctx)
{
    const struct subscriptions *s = subscriptions_of(c);
    const struct entry *e;
    for (uint32_t i = 0; s != NULL && (e = idset_next(&s->of[kind], &i)) != NULL;)
        each(ctx, page_name((const struct page *)(uintptr_t)e->id));
}

void channel_leave_kind(struct conn *c, enum channel_kind kind,
                        void (*left)(void *ctx, struct bytes name), void *ctx)
{
    if (subscriptions_of(c) == NULL) return;
    struct idset *own = &subscriptions_of(c)->of[kind];
    /* Iterate over a copy of the set's header. The loop changes only own->count, and the set is
     * freed afterwards. */
    const struct idset all = *own;
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(&all, &i)) != NULL;) {
        struct page *p = (struct page *)(uintptr_t)e->id;
        own->count--;
        if (left != NULL) left(ctx, page_name(p));
        leave(c, kind, p);
    }
    idset_free(own);
    forget_if_none(c);
}

static void channel_leave_all(struct conn *c)
{
    for (uint32_t kind = 0; kind < CHANNEL_KINDS; kind++)
        channel_leave_kind(c, kind, NULL, NULL);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

/* Returns the memory of c's subscriptions. The channel names are not counted, because other
 * connections may share them. */
static size_t conn_bytes(const struct conn *c)
{
    const struct subscriptions *s = subscriptions_of(c);
    size_t bytes = s == NULL ? 0 : sizeof *s;
    for (uint32_t kind = 0; s != NULL && kind < CHANNEL_KINDS; kind++)
        bytes += s->of[kind].cap * sizeof *s->of[kind].at + s->of[kind].count * sizeof(struct page);
    return bytes;
}

/* In RESP2 a message looks like a reply, so a subscriber may send only commands whose replies
 * have the form of messages. */
static enum admission admit(struct conn *c, struct request *rq)
{
    if (c->session.proto != 2 || (rq->spec->flags & CMD_WHILE_SUBSCRIBED) || !channel_any(c))
        return ADMISSION_RUN;
    char text[256];
    (void)snprintf(text, sizeof text,
                   "ERR Can't execute '%s': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                   "RESET are allowed in this context",
                   commands_full_name(rq->spec));
    return dispatch_refuse(c, rq, text);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->subscriber = channel_any(c);
    t->channels = channel_count(c, CHANNEL_PLAIN);
    t->patterns = channel_count(c, CHANNEL_PATTERN);
    t->shard_channels = channel_count(c, CHANNEL_SHARD);
    if (subscriptions_of(c) != NULL) t->names_bytes += subscriptions_of(c)->names_bytes;
}

const struct worker_module subscribers_module = {.state_bytes = sizeof(struct subscribers),
                                                 .conn_closed = channel_leave_all,
                                                 .conn_bytes = conn_bytes,
                                                 .admit[ADMIT_SUBSCRIBED] = admit,
                                                 .conn_reset = channel_leave_all,
                                                 .conn_describe = describe};
