/* The tracking table, shared by all threads under striped mutexes. A connection is recorded
 * before it reads, so every later change finds it. The invalidation arrives after the reply. At
 * worst it is for a change that the read has already seen. */
#include "node/requests/pubsub/tracked.h"

#include <pthread.h>

#include "node/core/push.h"
#include "node/requests/pubsub/book.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/hash.h"
#include "shard/base/memory/account.h"
#include "shard/base/scope.h"

#define SHELVES 64u /* Lock stripes, so that threads rarely contend. */
struct shelf {
    _Alignas(64) pthread_mutex_t lock;
    struct book book; /* For each key, from a connection's id to its worker and index. */
    uint64_t items;   /* Number of (key, connection) pairs in `book`. */
    uint32_t at;      /* The next hash chain from which to evict keys. */
};
static struct shelf shelves[SHELVES] = {[0 ... SHELVES - 1] = {.lock = PTHREAD_MUTEX_INITIALIZER}};
static _Atomic uint64_t keys, items;
static _Atomic uint32_t next_trimmed;
struct tracked_opts tracked_opts;

static struct shelf *shelf_of(uint64_t hash)
{
    return &shelves[hash >> 58];
}
static_assert(SHELVES == 1u << (64 - 58), "the hash has a shelf");

uint64_t tracked_keys(void)
{
    return atomic_load_explicit(&keys, memory_order_relaxed);
}

uint64_t tracked_items(void)
{
    return atomic_load_explicit(&items, memory_order_relaxed);
}

/* ---- Sending invalidations to a key's readers */

static inline uint64_t pack(const struct for_conn *c)
{
    return (uint64_t)c->home << 32 | c->index;
}

/* Sends one message to the workers with readers. It lists the readers and then the key. */
static void report(struct worker *w, const struct idset *who, struct bytes key,
                   struct tracking_news news)
{
    const struct entry *e;
    uint64_t homes = 0;
    news.readers = who->count;
    struct buf body = {.tag = MEM_REPLY};
    buf_add(&body, &news, sizeof news);
    for (uint32_t i = 0; (e = idset_next(who, &i)) != NULL;) {
        homes |= UINT64_C(1) << (e->with >> 32);
        buf_add(&body, e, sizeof *e);
    }
    buf_add_bytes(&body, key);
    workers_notify(w, homes, tracking_hear_key, buf_bytes(&body));
    buf_free(&body);
}

/* Removes a key's entry and returns its readers, which the caller must free. */
static struct idset take_page(struct shelf *s, struct page *p)
{
    struct idset who = p->who;
    p->who = (struct idset){.count = 0};
    book_close(&s->book, p);
    atomic_fetch_sub_explicit(&keys, 1, memory_order_relaxed);
    atomic_fetch_sub_explicit(&items, who.count, memory_order_relaxed);
    s->items -= who.count;
    return who;
}

void tracked_changed(struct worker *w, uint64_t hash, struct bytes key, uint64_t by)
{
    if (tracked_keys() == 0) return;
    struct shelf *s = shelf_of(hash);
    struct idset who = {.count = 0};
    (void)pthread_mutex_lock(&s->lock);
    struct page *p = book_find(&s->book, hash, key);
    if (p != NULL) who = take_page(s, p);
    (void)pthread_mutex_unlock(&s->lock);
    if (who.count == 0) return;
    report(w, &who, key, (struct tracking_news){.by = by});
    idset_free(&who);
}

/* ---- recording reads */

/* Returns false if memory runs out. */
static bool enter(const struct for_conn *who, uint64_t hash, struct bytes key)
{
    struct shelf *s = shelf_of(hash);
    (void)pthread_mutex_lock(&s->lock);
    struct page *p = book_open(&s->book, hash, key);
    if (p != NULL) {
        if (p->who.count == 0) atomic_fetch_add_explicit(&keys, 1, memory_order_seq_cst);
        if (idset_add(&p->who, who->id, pack(who))) {
            atomic_fetch_add_explicit(&items, 1, memory_order_relaxed);
            s->items++;
        }
    }
    (void)pthread_mutex_unlock(&s->lock);
    return p != NULL;
}

void tracked_read(struct worker *w, const struct for_conn *who, struct bytes key)
{
    /* A script may read on a thread that is not its client's, so the name says who pays. */
    uint64_t tenant = work_memory_for(key).tenant, before = account_enter(tenant);
    bool is_entered = account_has_spare(tenant) && enter(who, hash_bytes(key), key);
    (void)account_enter(before);
    /* Without a table entry, invalidate at once so that the client does not cache the value. */
    if (!is_entered) {
        struct idset one = {.count = 0};
        (void)idset_add(&one, who->id, pack(who));
        report(w, &one, key, (struct tracking_news){.by = 0});
    }
    if (unlikely(tracked_opts.keys_max > 0) && tracked_keys() > (uint64_t)tracked_opts.keys_max)
        tracked_trim(w);
}

/* ---- Keeping the table within tracking-table-max-keys */

/* Invalidates an arbitrary key of this stripe. Returns false if it has none. */
static bool trim_one(struct worker *w, struct shelf *s)
{
    (void)pthread_mutex_lock(&s->lock);
    struct page *p = NULL;
    for (uint32_t i = 0; i < s->book.chains && p == NULL; i++)
        p = s->book.chain[s->at++ % s->book.chains];
    if (p == NULL) {
        (void)pthread_mutex_unlock(&s->lock);
        return false;
    }
    size_t len = p->len;
    uint8_t *name = mem_alloc(MEM_REPLY, len + 1);
    memcpy(name, p->name, len);
    struct idset who = take_page(s, p);
    (void)pthread_mutex_unlock(&s->lock);
    report(w, &who, bytes_view(name, len), (struct tracking_news){.by = 0});
    idset_free(&who);
    mem_free(MEM_REPLY, name, len + 1);
    return true;
}

#define TRIM_MAX 256u /* The most keys invalidated by one call. */

void tracked_trim(struct worker *w)
{
    if (tracked_opts.keys_max == 0) return;
    for (uint32_t n = 0, empty = 0; n < TRIM_MAX && empty < SHELVES; n++) {
        if (tracked_keys() <= (uint64_t)tracked_opts.keys_max) return;
        uint32_t i = atomic_fetch_add_explicit(&next_trimmed, 1, memory_order_relaxed) % SHELVES;
        empty = trim_one(w, &shelves[i]) ? 0 : empty + 1;
    }
}

/* ---- Emptying the table: its entries are detached at once and freed in slices */

struct old_pages {
    struct old_pages *next;
    struct book book;
};

void tracked_forget_all(struct tracked_old *old)
{
    for (uint32_t i = 0; i < SHELVES; i++) {
        struct shelf *s = &shelves[i];
        /* No lock is needed to skip an empty stripe: a client that is being added right now will
         * read after the change. */
        if (s->book.pages == 0) continue;
        struct old_pages *o = mem_alloc(MEM_CONN, sizeof *o);
        uint64_t readers = 0;
        (void)pthread_mutex_lock(&s->lock);
        *o = (struct old_pages){.next = old->first, .book = s->book};
        s->book = (struct book){.pages = 0};
        readers = s->items;
        s->items = 0;
        (void)pthread_mutex_unlock(&s->lock);
        old->first = o;
        atomic_fetch_sub_explicit(&keys, o->book.pages, memory_order_relaxed);
        atomic_fetch_sub_explicit(&items, readers, memory_order_relaxed);
    }
}

#define FREE_PER_STEP 64u

bool tracked_free_some(struct tracked_old *old)
{
    struct old_pages *o = old->first;
    if (o == NULL) return false;
    for (uint32_t n = 0; n < FREE_PER_STEP && o->book.pages > 0;) {
        struct page **chain = &o->book.chain[old->at % o->book.chains];
        if (*chain == NULL) {
            old->at++;
            continue;
        }
        book_close(&o->book, *chain);
        n++;
    }
    if (o->book.pages == 0) {
        old->first = o->next;
        mem_free(MEM_CONN, o, sizeof *o);
    }
    return old->first != NULL;
}
