/* Two hash tables. An idset (a set of ids) is an open-addressing table without tombstones: a
 * deletion shifts later entries back. A book (a map from names to sets of ids) uses linear hashing:
 * it adds one chain per new entry, by splitting the next chain in turn. Neither has a lock. */
#include "node/requests/pubsub/book.h"

#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define SET_CAP_MIN 4u
#define CHAINS_MIN 8u

/* ---- idset: a set of ids */

static inline uint32_t place_of(uint64_t id, uint32_t cap)
{
    return (uint32_t)((id * 0x9E3779B97F4A7C15u) >> 32) & (cap - 1);
}

struct entry *idset_find(struct idset *s, uint64_t id)
{
    assert(id != 0);
    if (s->cap == 0) return s->count == 1 && s->one.id == id ? &s->one : NULL;
    for (uint32_t i = place_of(id, s->cap); s->at[i].id != 0; i = (i + 1) & (s->cap - 1))
        if (s->at[i].id == id) return &s->at[i];
    return NULL;
}

static void put(struct entry *at, uint32_t cap, struct entry e)
{
    uint32_t i = place_of(e.id, cap);
    while (at[i].id != 0)
        i = (i + 1) & (cap - 1);
    at[i] = e;
}

static void resize(struct idset *s, uint32_t cap)
{
    struct entry *at = mem_zalloc(MEM_CONN, cap * sizeof *at);
    const struct entry *e;
    for (uint32_t i = 0; (e = idset_next(s, &i)) != NULL;)
        put(at, cap, *e);
    if (s->cap > 0) mem_free(MEM_CONN, s->at, s->cap * sizeof *s->at);
    s->at = at;
    s->cap = cap;
}

bool idset_add(struct idset *s, uint64_t id, uint64_t with)
{
    if (idset_find(s, id) != NULL) return false;
    struct entry e = {.id = id, .with = with};
    if (s->count == 0 && s->cap == 0) {
        s->one = e;
    } else {
        if ((s->count + 1) * 4 > s->cap * 3) resize(s, s->cap == 0 ? SET_CAP_MIN : s->cap * 2);
        put(s->at, s->cap, e);
    }
    s->count++;
    return true;
}

bool idset_drop(struct idset *s, uint64_t id)
{
    struct entry *e = idset_find(s, id);
    if (e == NULL) return false;
    s->count--;
    if (s->cap == 0) return true;
    if (s->count == 0) {
        idset_free(s);
        return true;
    }
    uint32_t mask = s->cap - 1, gap = (uint32_t)(e - s->at);
    for (uint32_t i = (gap + 1) & mask; s->at[i].id != 0; i = (i + 1) & mask) {
        uint32_t home = place_of(s->at[i].id, s->cap);
        /* Skip an entry that would end up before its home position if it moved into the gap. */
        if (((i - home) & mask) < ((i - gap) & mask)) continue;
        s->at[gap] = s->at[i];
        gap = i;
    }
    s->at[gap].id = 0;
    if (s->cap > SET_CAP_MIN && s->count * 8 < s->cap) resize(s, s->cap / 2);
    return true;
}

void idset_free(struct idset *s)
{
    if (s->cap > 0) mem_free(MEM_CONN, s->at, s->cap * sizeof *s->at);
    *s = (struct idset){.count = 0};
}

/* ---- book: the hash table from names to sets of ids */

/* Returns the chain for a hash. Chains beyond the largest power of two were split off from the
 * first ones. */
static inline uint32_t chain_of(const struct book *b, uint64_t hash)
{
    uint32_t half = 1u << (31 - __builtin_clz(b->chains));
    uint32_t i = (uint32_t)hash & (2 * half - 1);
    return i < b->chains ? i : i & (half - 1);
}

struct page *book_find(const struct book *b, uint64_t hash, struct bytes name)
{
    if (b->pages == 0) return NULL;
    for (struct page *p = b->chain[chain_of(b, hash)]; p != NULL; p = p->next)
        if (p->hash == hash && bytes_equal(page_name(p), name)) return p;
    return NULL;
}

static void add_chain(struct book *b)
{
    if (b->chains == b->cap) {
        uint32_t cap = b->cap == 0 ? CHAINS_MIN : b->cap * 2;
        b->chain =
            mem_resize(MEM_CONN, b->chain, b->cap * sizeof *b->chain, cap * sizeof *b->chain);
        b->cap = cap;
    }
    b->chain[b->chains++] = NULL;
    if (b->chains == 1) return;
    uint32_t last = b->chains - 1, half = 1u << (31 - __builtin_clz(last));
    struct page **link = &b->chain[last - half];
    while (*link != NULL) {
        struct page *p = *link;
        if (chain_of(b, p->hash) != last) {
            link = &p->next;
            continue;
        }
        *link = p->next;
        p->next = b->chain[last];
        b->chain[last] = p;
    }
}

struct page *book_open(struct book *b, uint64_t hash, struct bytes name)
{
    struct page *p = book_find(b, hash, name);
    if (p != NULL) return p;
    p = mem_try_alloc(MEM_CONN, sizeof *p + name.len);
    if (p == NULL) return NULL;
    if (b->pages >= b->chains) add_chain(b);
    struct page **chain = &b->chain[chain_of(b, hash)];
    *p = (struct page){.next = *chain, .hash = hash, .len = (uint32_t)name.len};
    if (name.len > 0) memcpy(p->name, name.data, name.len);
    *chain = p;
    b->pages++;
    return p;
}

void book_close(struct book *b, struct page *p)
{
    struct page **link = &b->chain[chain_of(b, p->hash)];
    while (*link != p)
        link = &(*link)->next;
    *link = p->next;
    idset_free(&p->who);
    mem_free(MEM_CONN, p, sizeof *p + p->len);
    if (--b->pages > 0) return;
    mem_free(MEM_CONN, b->chain, b->cap * sizeof *b->chain);
    *b = (struct book){.pages = 0};
}
