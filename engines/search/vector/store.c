#include "engines/search/vector/store.h"

#include <string.h>
#include <sys/mman.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"

#define CHUNK_BYTES (2u << 20) /* a huge page: walks miss the TLB less */
#define FIRST_BYTES 4096u
#define LINE 64u
#define PAGE_DOCS 1024u

struct doc_page {
    uint32_t count;
    uint32_t nodes[PAGE_DOCS];
};

/* ---- chunks */

void store_init(struct store *s, uint32_t code_bytes, uint32_t links)
{
    *s = (struct store){.free = NO_NODE};
    s->links_at = ((uint32_t)offsetof(struct node, code) + code_bytes + 3) & ~3u;
    s->stride =
        (s->links_at + 4 * links + (uint32_t)sizeof(struct node_rest) + LINE - 1) & ~(LINE - 1);
    s->per_chunk = s->stride < CHUNK_BYTES / 8 ? CHUNK_BYTES / s->stride : 8;
    while (1u << s->shift < s->per_chunk)
        s->shift++;
}

static size_t nodes_bytes(const struct store *s, uint32_t room)
{
    return room == s->per_chunk && s->stride * room < CHUNK_BYTES ? CHUNK_BYTES
                                                                  : (size_t)s->stride * room;
}

/* Whole chunks begin at a page of theirs, smaller ones at a line. */
static size_t nodes_align(const struct store *s, uint32_t room)
{
    return room == s->per_chunk ? CHUNK_BYTES : LINE;
}

static void chunk_free(struct store *s, struct chunk *c, uint32_t room)
{
    mem_free_aligned(MEM_ENGINE, c->nodes, nodes_align(s, room), nodes_bytes(s, room));
    mem_free(MEM_ENGINE, c->docs, sizeof *c->docs * room);
    s->bytes -= nodes_bytes(s, room) + sizeof *c->docs * room;
}

static bool chunk_new(struct store *s, struct chunk *c, uint32_t room)
{
    size_t bytes = nodes_bytes(s, room);
    c->docs = mem_try_alloc(MEM_ENGINE, sizeof *c->docs * room);
    if (c->docs == NULL) return false;
    c->nodes = mem_alloc_aligned(MEM_ENGINE, nodes_align(s, room), bytes);
    if (room == s->per_chunk) (void)madvise(c->nodes, bytes, MADV_HUGEPAGE);
    s->bytes += bytes + sizeof *c->docs * room;
    return true;
}

static bool grow_first(struct store *s)
{
    struct chunk grown, *first = &s->chunks[0];
    uint32_t room = s->room * 2 < s->per_chunk ? s->room * 2 : s->per_chunk;
    if (!chunk_new(s, &grown, room)) return false;
    memcpy(grown.nodes, first->nodes, (size_t)s->stride * s->used);
    memcpy(grown.docs, first->docs, sizeof *first->docs * s->used);
    chunk_free(s, first, s->room);
    *first = grown;
    s->room = room;
    return true;
}

static bool add_chunk(struct store *s)
{
    if (s->chunks_count == STORE_NODES_MAX >> s->shift) return false;
    if (s->chunks_count == s->chunks_cap) {
        uint32_t cap = s->chunks_cap == 0 ? 4 : s->chunks_cap * 2;
        struct chunk *chunks = mem_try_resize(MEM_ENGINE, s->chunks, sizeof *chunks * s->chunks_cap,
                                              sizeof *chunks * cap);
        if (chunks == NULL) return false;
        s->bytes += sizeof *chunks * (cap - s->chunks_cap);
        s->chunks = chunks;
        s->chunks_cap = cap;
    }
    uint32_t first = FIRST_BYTES / s->stride + 1;
    uint32_t room = s->chunks_count == 0 && first < s->per_chunk ? first : s->per_chunk;
    if (!chunk_new(s, &s->chunks[s->chunks_count], room)) return false;
    s->chunks_count++;
    s->room = room;
    s->used = 0;
    return true;
}

/* ---- documents */

static bool pages_reach(struct store *s, uint32_t page)
{
    if (page < s->pages_cap) return true;
    uint32_t cap = page + page / 4 + 4;
    struct doc_page **pages =
        mem_try_resize(MEM_ENGINE, s->pages, sizeof *pages * s->pages_cap, sizeof *pages * cap);
    if (pages == NULL) return false;
    memset(pages + s->pages_cap, 0, sizeof *pages * (cap - s->pages_cap));
    s->bytes += sizeof *pages * (cap - s->pages_cap);
    s->pages = pages;
    s->pages_cap = cap;
    return true;
}

static struct doc_page *page_for(struct store *s, uint32_t doc)
{
    uint32_t page = doc / PAGE_DOCS;
    if (!pages_reach(s, page)) return NULL;
    struct doc_page *p = s->pages[page];
    if (p != NULL) return p;
    p = mem_try_alloc(MEM_ENGINE, sizeof *p);
    if (p == NULL) return NULL;
    p->count = 0;
    memset(p->nodes, 0xff, sizeof p->nodes);
    s->bytes += sizeof *p;
    return s->pages[page] = p;
}

uint32_t store_find(const struct store *s, uint32_t doc)
{
    uint32_t page = doc / PAGE_DOCS;
    if (page >= s->pages_cap || s->pages[page] == NULL) return NO_NODE;
    return s->pages[page]->nodes[doc % PAGE_DOCS];
}

uint32_t store_forget(struct store *s, uint32_t doc)
{
    uint32_t id = store_find(s, doc);
    if (id == NO_NODE) return NO_NODE;
    struct doc_page *p = s->pages[doc / PAGE_DOCS];
    p->nodes[doc % PAGE_DOCS] = NO_NODE;
    if (--p->count > 0) return id;
    s->pages[doc / PAGE_DOCS] = NULL;
    s->bytes -= sizeof *p;
    mem_free(MEM_ENGINE, p, sizeof *p);
    return id;
}

/* ---- nodes */

static uint32_t unused_node(struct store *s)
{
    uint32_t id = s->free;
    if (id != NO_NODE) {
        s->free = *store_links(s, store_node(s, id));
        return id;
    }
    if (s->used == s->room) {
        bool first = s->chunks_count == 1 && s->room < s->per_chunk;
        if (!(first ? grow_first(s) : add_chunk(s))) return NO_NODE;
    }
    return ((s->chunks_count - 1) << s->shift) + s->used++;
}

uint32_t store_take(struct store *s, uint32_t doc, uint32_t *was_out)
{
    struct doc_page *p = page_for(s, doc);
    if (p == NULL) return NO_NODE;
    uint32_t id = unused_node(s);
    if (id == NO_NODE)
        return NO_NODE; /* an empty page may stay: the next document has its use for it */
    *was_out = p->nodes[doc % PAGE_DOCS];
    p->count += *was_out == NO_NODE;
    p->nodes[doc % PAGE_DOCS] = id;
    s->chunks[id >> s->shift].docs[id & ((1u << s->shift) - 1)] = doc;
    struct node *n = store_node(s, id);
    memset(n, 0, offsetof(struct node, code));
    n->next = NO_NODE;
    *store_rest(s, n) = (struct node_rest){.id = id, .before = NO_NODE};
    return id;
}

void store_move(struct store *s, uint32_t from, uint32_t to)
{
    uint32_t doc = store_doc(s, from);
    s->pages[doc / PAGE_DOCS]->nodes[doc % PAGE_DOCS] = to;
    s->chunks[to >> s->shift].docs[to & ((1u << s->shift) - 1)] = doc;
}

void store_give(struct store *s, uint32_t id)
{
    struct node *n = store_node(s, id);
    assert(n->state != NODE_FREE);
    assert(n->upper == NULL && !n->has_floats);
    n->state = NODE_FREE;
    n->links = 0;
    *store_links(s, n) = s->free;
    s->free = id;
}

void store_free(struct store *s)
{
    for (uint32_t i = 0; i < s->chunks_count; i++)
        chunk_free(s, &s->chunks[i], i + 1 < s->chunks_count ? s->per_chunk : s->room);
    for (uint32_t i = 0; i < s->pages_cap; i++)
        mem_free(MEM_ENGINE, s->pages[i], sizeof **s->pages);
    mem_free(MEM_ENGINE, s->pages, sizeof *s->pages * s->pages_cap);
    mem_free(MEM_ENGINE, s->chunks, sizeof *s->chunks * s->chunks_cap);
}
