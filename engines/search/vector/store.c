#include "engines/search/vector/store.h"

#include <string.h>
#include <sys/mman.h>

#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/mem.h"

/* The size of a huge page, which reduces TLB misses during graph traversal. */
#define EXTENT_BYTES (2u << 20)
#define PAGE_BYTES 16384u
#define GENTLE_PARTS 32u
#define SHIFT_MAX 5u
#define FIRST_ENTRIES 8u
#define LINE 64u

struct extent {
    uint8_t *data;
    size_t bytes;
};

/* ---- the directory */

void directory_init(struct directory *d)
{
    *d = (struct directory){.lock = PTHREAD_MUTEX_INITIALIZER};
}

void directory_free(struct directory *d)
{
    for (uint32_t i = 0; i < COUNT_OF(d->outgrown) && d->outgrown[i] != NULL; i++)
        mem_free(MEM_ENGINE, d->outgrown[i], sizeof(uintptr_t) * FIRST_ENTRIES << i);
    mem_free(MEM_ENGINE, (void *)(uintptr_t)d->entries, sizeof(uintptr_t) * d->cap);
}

static void directory_grow(struct directory *d)
{
    uint32_t cap = d->cap == 0 ? FIRST_ENTRIES : 2 * d->cap;
    _Atomic uintptr_t *entries = mem_zalloc(MEM_ENGINE, sizeof *entries * cap);
    for (uint32_t i = 0; i < d->cap; i++)
        atomic_init(&entries[i], d->entries[i]);
    if (d->cap > 0)
        d->outgrown[__builtin_ctz(d->cap / FIRST_ENTRIES)] = (void *)(uintptr_t)d->entries;
    d->entries = entries;
    d->cap = cap;
}

/* Returns the number of the page, or NO_NODE if all numbers are in use. */
static uint32_t directory_add(struct directory *d, uintptr_t entry, uint32_t pages_max)
{
    pthread_mutex_lock(&d->lock);
    uint32_t page = d->first_vacant;
    while (page < d->count && d->entries[page] != 0)
        page++;
    if (page < pages_max) {
        if (page == d->cap) directory_grow(d);
        d->entries[page] = entry;
        if (page == d->count) d->count++;
        d->first_vacant = page + 1;
    }
    pthread_mutex_unlock(&d->lock);
    return page < pages_max ? page : NO_NODE;
}

/* ---- pages of nodes */

void store_init(struct store *s, struct directory *d, uint32_t seat, uint32_t code_bytes,
                uint32_t links)
{
    *s = (struct store){.directory = d, .seat = seat, .free = NO_NODE};
    s->own.tag = s->extents.tag = MEM_ENGINE;
    s->links_at = ((uint32_t)offsetof(struct node, code) + code_bytes + 3) & ~3u;
    s->stride =
        (s->links_at + 4 * links + (uint32_t)sizeof(struct node_rest) + LINE - 1) & ~(LINE - 1);
    while (s->shift < SHIFT_MAX && s->stride << (s->shift + 1) <= PAGE_BYTES)
        s->shift++;
    s->head_bytes = ((4u << s->shift) + LINE - 1) & ~(LINE - 1);
}

static size_t page_bytes(const struct store *s)
{
    return s->head_bytes + ((size_t)s->stride << s->shift);
}

static size_t extent_align(size_t bytes)
{
    return bytes == EXTENT_BYTES ? EXTENT_BYTES : LINE;
}

/* Allocates memory for a page from the current extent. Each new extent is as large as all earlier
 * ones together, or a small part of that, up to a huge page. */
static uint8_t *room_for_page(struct store *s)
{
    struct extent last = {0};
    if (s->extents.len > 0)
        memcpy(&last, s->extents.data + s->extents.len - sizeof last, sizeof last);
    if (s->extent_used + page_bytes(s) <= last.bytes) return last.data + s->extent_used;
    size_t pages = s->own.len / sizeof(uint32_t) / (s->grows_gently ? GENTLE_PARTS : 1);
    last.bytes = page_bytes(s) * (pages > 0 ? pages : 1);
    if (s->grows_gently) last.bytes = mem_good_size(last.bytes);
    if (last.bytes > EXTENT_BYTES)
        last.bytes = page_bytes(s) > EXTENT_BYTES / 8 ? 8 * page_bytes(s) : EXTENT_BYTES;
    last.data = mem_alloc_aligned(MEM_ENGINE, extent_align(last.bytes), last.bytes);
    if (last.bytes == EXTENT_BYTES) (void)madvise(last.data, last.bytes, MADV_HUGEPAGE);
    buf_add(&s->extents, &last, sizeof last);
    s->bytes += mem_good_size(last.bytes);
    s->extent_used = 0;
    return last.data;
}

static bool add_page(struct store *s)
{
    uint8_t *nodes = room_for_page(s) + s->head_bytes;
    for (size_t i = 0; i < 1u << s->shift; i++)
        memset(nodes + i * s->stride, 0, offsetof(struct node, code));
    uint32_t page =
        directory_add(s->directory, (uintptr_t)nodes + s->seat, STORE_NODES_MAX >> s->shift);
    if (page == NO_NODE) return false;
    s->extent_used += page_bytes(s);
    buf_add(&s->own, &page, sizeof page);
    /* Also count the page's approximate share of the directory. */
    s->bytes += sizeof page + 3 * sizeof(uintptr_t);
    for (uint32_t id = (page + 1) << s->shift; id-- > page << s->shift;) {
        atomic_init(store_links(s, store_node(s, id)), s->free);
        s->free = id;
    }
    return true;
}

/* ---- documents */

static const struct docmap_kind nodes_kind = {.cell_bytes = sizeof(uint32_t),
                                              .page_bytes = sizeof(struct docmap_page),
                                              .vacant = UINT64_MAX,
                                              .begins_packed = true};
_Static_assert(NO_NODE == UINT32_MAX, "a vacant cell reads as NO_NODE");

uint32_t store_find(const struct store *s, uint32_t doc)
{
    return *(const uint32_t *)docmap_find(&s->by_doc, &nodes_kind, doc);
}

void store_prefetch(const struct store *s, uint32_t doc)
{
    __builtin_prefetch(docmap_find(&s->by_doc, &nodes_kind, doc));
}

uint32_t store_forget(struct store *s, uint32_t doc)
{
    uint32_t id = store_find(s, doc);
    docmap_remove(&s->by_doc, &nodes_kind, doc);
    return id;
}

/* ---- nodes */

uint32_t store_take(struct store *s, uint32_t doc, uint32_t *was_out)
{
    if (s->free == NO_NODE && !add_page(s)) return NO_NODE;
    uint32_t id = s->free;
    struct node *n = store_node(s, id);
    s->free = *store_links(s, n);
    s->taken++;
    *was_out = store_find(s, doc);
    docmap_put(&s->by_doc, &nodes_kind, doc, &id);
    *store_doc_at(s, id) = doc;
    n->next = NO_NODE;
    *store_rest(s, n) = (struct node_rest){.id = id, .before = NO_NODE};
    return id;
}

void store_give(struct store *s, uint32_t id)
{
    struct node *n = store_node(s, id);
    assert(n->state != NODE_FREE && store_seat(s, id) == s->seat);
    assert(n->upper == NULL && !node_has_floats(n));
    n->state = NODE_FREE;
    n->links = 0;
    n->known = 0;
    n->marks = 0;
    *store_links(s, n) = s->free;
    s->free = id;
    s->taken--;
}

void store_move(struct store *s)
{
    s->own.data = mem_move(s->own.data, s->own.cap);
    s->extents.data = mem_move(s->extents.data, s->extents.cap);
    docmap_move_first(&s->by_doc, &nodes_kind);
}

static void vacate_pages(struct store *s)
{
    struct directory *d = s->directory;
    pthread_mutex_lock(&d->lock);
    for (uint32_t at = 0; at < store_own_count(s); at += 1u << s->shift) {
        uint32_t page = store_own(s, at) >> s->shift;
        d->entries[page] = 0;
        if (page < d->first_vacant) d->first_vacant = page;
    }
    pthread_mutex_unlock(&d->lock);
}

void store_clear(struct store *s)
{
    vacate_pages(s);
    for (size_t at = 0; at < s->extents.len; at += sizeof(struct extent)) {
        struct extent e;
        memcpy(&e, s->extents.data + at, sizeof e);
        mem_free_aligned(MEM_ENGINE, e.data, extent_align(e.bytes), e.bytes);
    }
    docmap_free(&s->by_doc, &nodes_kind);
    buf_free(&s->own);
    buf_free(&s->extents);
    s->own = s->extents = (struct buf){.tag = MEM_ENGINE};
    s->bytes = s->extent_used = s->taken = 0;
    s->free = NO_NODE;
}
