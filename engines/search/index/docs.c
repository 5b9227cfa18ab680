#include "engines/search/index/docs.h"

#include "shard/base/clock.h"
#include "shard/base/compact.h"

static struct bytes key_of(const void *item)
{
    return doc_key(item);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(doc_key(item));
}

static size_t bytes_for(size_t key_len)
{
    size_t bytes = offsetof(struct doc, key) + key_len;
    return bytes > sizeof(struct doc) ? bytes : sizeof(struct doc);
}

static size_t doc_bytes(const struct doc *doc)
{
    return bytes_for(doc->len);
}

/* ---- pages */

struct docs_page {
    struct docmap_page docs;
    int64_t soonest_ms;           /* No document of this page expires earlier. */
    uint64_t live[WINDOW_WORDS];  /* A bit for each number that is a document's current one. */
    uint64_t moved[WINDOW_WORDS]; /* A bit for each document that has been renumbered. */
};

static const struct docmap_kind kind = {.cell_bytes = sizeof(struct doc *),
                                        .page_bytes = sizeof(struct docs_page)};

HOT_INLINE struct docs_page *page_of(const struct docs *d, uint32_t number)
{
    return docmap_page(&d->by_number, number);
}

HOT_INLINE struct doc **cell_of(const struct docs *d, uint32_t number)
{
    return docmap_find(&d->by_number, &kind, number);
}

static void note_expiry(struct docs_page *p, const struct doc *doc)
{
    if (doc->expire_ms >= 0 && doc->expire_ms < p->soonest_ms) p->soonest_ms = doc->expire_ms;
}

static void enter(struct docs *d, struct doc *doc, uint32_t number)
{
    struct docs_page *p = docmap_put(&d->by_number, &kind, number, &doc);
    if (p->docs.count == 1) p->soonest_ms = INT64_MAX;
    if (number != doc->first) p->moved[number % WINDOW_DOCS / 64] |= UINT64_C(1) << number % 64;
    note_expiry(p, doc);
}

static void leave(struct docs *d, uint32_t number)
{
    docmap_remove(&d->by_number, &kind, number);
}

static void set_live(const struct docs *d, uint32_t number, bool on)
{
    uint64_t *word = &page_of(d, number)->live[number % WINDOW_DOCS / 64];
    uint64_t bit = UINT64_C(1) << number % 64;
    *word = on ? *word | bit : *word & ~bit;
}

/* ---- documents */

struct doc *docs_find(const struct docs *d, const struct db_key *key)
{
    return table_find(&d->by_key, key->hash, key->name, key_of, NULL);
}

static void give_number(struct docs *d, struct doc *doc)
{
    int64_t now_us = clock_wall_us(&clock_real);
    doc->number = d->end++;
    doc->written_us = d->written_us = now_us > d->written_us ? now_us : d->written_us;
}

struct doc *docs_add(struct docs *d, const struct db_key *key)
{
    struct doc *doc = mem_zalloc(MEM_ENGINE, bytes_for(key->name.len));
    give_number(d, doc);
    doc->first = doc->number;
    doc->slot = key->slot;
    doc->expire_ms = -1;
    doc->len = (uint32_t)key->name.len;
    if (key->name.len > 0) memcpy(doc->key, key->name.data, key->name.len);
    if (!table_insert(&d->by_key, key->hash, doc, hash_of, NULL)) mem_die(sizeof *doc);
    enter(d, doc, doc->number);
    set_live(d, doc->number, true);
    d->count++;
    d->bytes += doc_bytes(doc);
    return doc;
}

static void remove_key(struct docs *d, struct doc *doc)
{
    struct table_pos pos;
    struct doc *found = table_find(&d->by_key, hash_of(doc), doc_key(doc), key_of, &pos);
    assert(found == doc);
    table_remove(&d->by_key, &pos, hash_of);
    d->count--;
}

void docs_hide(struct docs *d, struct doc *doc)
{
    remove_key(d, doc);
    docs_set_expire(d, doc, 0);
}

void docs_unhide(struct docs *d, struct doc *doc, int64_t expire_ms)
{
    if (!table_insert(&d->by_key, hash_of(doc), doc, hash_of, NULL)) mem_die(sizeof *doc);
    d->count++;
    docs_set_expire(d, doc, expire_ms);
}

void docs_remove(struct docs *d, struct doc *doc)
{
    remove_key(d, doc);
    docs_set_expire(d, doc, -1);
    set_live(d, doc->number, false);
    if (doc->number != doc->first) leave(d, doc->first);
    leave(d, doc->number);
    d->bytes -= doc_bytes(doc);
    mem_free(MEM_ENGINE, doc, doc_bytes(doc));
}

void docs_renumber(struct docs *d, struct doc *doc)
{
    set_live(d, doc->number, false);
    if (doc->number != doc->first || !d->keeps_first) leave(d, doc->number);
    give_number(d, doc);
    if (!d->keeps_first) doc->first = doc->number;
    enter(d, doc, doc->number);
    set_live(d, doc->number, true);
}

struct doc *docs_move(struct docs *d, struct doc *doc)
{
    struct doc *to = mem_move(doc, doc_bytes(doc));
    if (to == doc) return doc;
    *cell_of(d, to->number) = to;
    *cell_of(d, to->first) = to;
    return to;
}

void docs_set_expire(struct docs *d, struct doc *doc, int64_t expire_ms)
{
    d->timed += (uint32_t)(expire_ms >= 0) - (uint32_t)(doc->expire_ms >= 0);
    doc->expire_ms = expire_ms;
    note_expiry(page_of(d, doc->number), doc);
}

struct doc *docs_at(const struct docs *d, uint32_t number)
{
    struct doc *doc = *cell_of(d, number);
    return doc != NULL && doc->number == number ? doc : NULL;
}

struct doc *docs_by_first(const struct docs *d, uint32_t first)
{
    struct doc *doc = *cell_of(d, first);
    return doc != NULL && doc->first == first ? doc : NULL;
}

void docs_prefetch_firsts(const struct docs *d, const uint32_t *firsts, uint32_t count,
                          const struct doc **out)
{
    for (uint32_t i = 0; i < count; i++)
        out[i] = *cell_of(d, firsts[i]);
    for (uint32_t i = 0; i < count; i++) {
        __builtin_prefetch(out[i]);
        __builtin_prefetch((const void *)((uintptr_t)out[i] + sizeof *out[i] + 8));
    }
}

const uint64_t *docs_live(const struct docs *d, uint32_t base)
{
    const struct docs_page *p = page_of(d, base);
    return p == NULL ? NULL : p->live;
}

/* Returns a bit for each of 64 documents that has expired. */
static uint64_t note_expiries(struct docs_page *p, uint32_t word, int64_t now_ms)
{
    struct docmap_group g = docmap_group(&p->docs, word);
    uint64_t expired = 0;
    for (struct doc **doc = (struct doc **)p->docs.cells + g.first; g.bits != 0;
         g.bits &= g.bits - 1, doc++) {
        if (*doc == NULL || (*doc)->expire_ms < 0) continue;
        note_expiry(p, *doc);
        if ((*doc)->expire_ms <= now_ms) expired |= g.bits & -g.bits;
    }
    return expired;
}

void docs_keep_alive(struct docs *d, uint32_t base, int64_t now_ms, uint64_t *restrict bits)
{
    struct docs_page *p = page_of(d, base);
    if (p == NULL) {
        memset(bits, 0, WINDOW_WORDS * sizeof *bits);
        return;
    }
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        bits[i] &= p->live[i];
    if (p->soonest_ms > now_ms) return;
    /* Recompute the earliest expiry: the document that set it may have been removed. */
    p->soonest_ms = INT64_MAX;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        bits[i] &= ~note_expiries(p, i, now_ms);
}

uint64_t docs_moved(const struct docs *d, uint32_t number)
{
    const struct docs_page *p = page_of(d, number);
    return p == NULL ? 0 : p->moved[number % WINDOW_DOCS / 64];
}

void docs_prefetch(const struct docs *d, uint32_t number, uint64_t bits)
{
    const struct docs_page *p = page_of(d, number);
    if (p == NULL) return;
    struct docmap_group g = docmap_group(&p->docs, number % WINDOW_DOCS / 64);
    struct doc **cells = (struct doc **)p->docs.cells + g.first;
    for (bits &= g.bits; bits != 0; bits &= bits - 1)
        __builtin_prefetch(cells[__builtin_popcountll(g.bits & ~bits & (bits - 1))]);
}

bool docs_may_have_expired(const struct docs *d, int64_t now_ms)
{
    for (uint32_t i = 0; i < docmap_end(&d->by_number) && d->timed > 0; i++) {
        const struct docs_page *p = (const struct docs_page *)d->by_number.pages[i];
        if (p != NULL && p->soonest_ms <= now_ms) return true;
    }
    return false;
}

uint32_t docs_next(const struct docs *d, uint32_t base)
{
    return docmap_next(&d->by_number, base);
}

uint64_t docs_bytes(const struct docs *d)
{
    return d->bytes + d->by_number.bytes + table_bytes(&d->by_key);
}

/* ---- Freeing. */

static void free_doc(void *ctx, void *item)
{
    struct doc *doc = item;
    (void)ctx;
    mem_free(MEM_ENGINE, doc, doc_bytes(doc));
}

bool docs_free_some(struct docs *d, uint32_t max)
{
    if (table_drain(&d->by_key, max, free_doc, NULL)) return true;
    docmap_free(&d->by_number, &kind);
    *d = (struct docs){0};
    return false;
}
