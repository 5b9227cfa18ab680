/* engines/search/vector/store.h: the memory of graph nodes, which are codes with their links, and the map from documents to nodes.
 *
 * Nodes lie in pages and never move. Each page belongs to the store of one member of the graph, which alone takes and gives back
 * its nodes. The directory of all pages lets any thread find a node by its number. Numbers of nodes are used again, those of
 * documents never are. */
#ifndef MOON_SEARCH_VECTOR_STORE_H
#define MOON_SEARCH_VECTOR_STORE_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "shard/base/assert.h"
#include "shard/base/attr.h"
#include "shard/base/buf.h"

#define NO_NODE UINT32_MAX
#define STORE_NODES_MAX (1u << 30) /* Two bits next to a node's number are used for marks. */
#define SEATS_MAX 64u              /* A seat fits into the low bits of a page's address. */

enum node_state {
    NODE_FREE,
    NODE_TAIL, /* It is not in the graph yet, and is searched one by one. */
    NODE_LINKED,
    NODE_TWIN,  /* It has the code of a linked node, and is chained to that (twins.c). */
    NODE_DEAD,  /* It is removed, but still walked through. */
    NODE_LEFT,  /* It is removed, and the links to it are being replaced. */
    NODE_SPENT, /* Nobody can reach it any more, and its owner has been told to free it. */
};

enum node_mark {
    MARK_LEVEL = 15,
    MARK_FLOATS = 16,       /* node_rest.floats is set, and stays until the node is freed. */
    MARK_WANTS_FLOATS = 32, /* Another member has asked its owner for them. */
    MARK_HOLLOW = 64,       /* Its document is gone, but it stays linked for its twins. */
};

typedef _Atomic uint32_t node_link;

/* What is not atomic here is written before the first link to the node, and then stays as it is. */
struct node {
    /* The links above the lowest level, or NULL: for each level a count, and space for m. */
    node_link *upper;
    float scale;           /* See codec.h. */
    float norm;            /* The norm of what was encoded: the vector minus the centre. */
    float length;          /* The length of the vector. For cosines it is 1, or 0. */
    _Atomic uint32_t next; /* Its next twin, or NO_NODE. */
    /* The number of its links on the lowest level, which follow the code. */
    _Atomic uint16_t links;
    _Atomic uint16_t known; /* The number of nodes that link to it there, at most UINT16_MAX. */
    /* The error from codec_encode(): the upper half of the float, rounded up. */
    uint16_t error;
    _Atomic uint8_t marks, state;
    uint8_t code[]; /* It begins at half a cache line, so that no 32-byte load spans two. */
};
static_assert(offsetof(struct node, code) == 32, "half a line");

HOT_INLINE float node_error(const struct node *n)
{
    uint32_t bits = (uint32_t)n->error << 16;
    float error;
    __builtin_memcpy(&error, &bits, sizeof error);
    return error;
}
HOT_INLINE uint32_t node_level(const struct node *n)
{
    return n->marks & MARK_LEVEL;
}
HOT_INLINE bool node_has_floats(const struct node *n)
{
    return (n->marks & MARK_FLOATS) != 0;
}
HOT_INLINE bool node_is_hollow(const struct node *n)
{
    return (n->marks & MARK_HOLLOW) != 0;
}
/* Only its owner can rely on the answer. */
HOT_INLINE bool node_has_doc(const struct node *n)
{
    uint8_t state = n->state;
    return state == NODE_TAIL || state == NODE_TWIN || (state == NODE_LINKED && !node_is_hollow(n));
}

/* The fields that walks seldom read. They follow the links. */
struct node_rest {
    float *floats; /* They are valid with MARK_FLOATS. */
    uint32_t id;
    union {
        uint32_t before; /* For NODE_TWIN: the previous node in its chain. */
        uint32_t place;  /* For NODE_TAIL: its position in the tail. */
    };
    uint32_t print;    /* A hash of its blob. */
    uint32_t likeness; /* A hash of its floats, which for cosines have length 1. */
};

struct directory {
    /* By page: the address of its first node plus its owner's seat, or 0 if the page is vacant. */
    _Atomic uintptr_t *_Atomic entries;
    _Atomic uint32_t count;
    pthread_mutex_t lock; /* For changes. */
    uint32_t cap, first_vacant;
    void *outgrown[32]; /* Earlier arrays of entries, which another thread may still be reading. */
};

struct doc_page; /* The nodes of 1,024 documents. */

struct store {
    struct directory *directory;
    uint32_t seat;
    uint32_t shift; /* A node's number is a page, and a position in it of this many bits. */
    uint32_t stride, links_at;
    uint32_t head_bytes; /* Before the nodes of a page lie the numbers of their documents. */
    struct buf own;      /* The numbers of its pages. */
    struct buf extents;  /* The blocks that they are cut from. */
    size_t extent_used;
    uint32_t free;  /* The first free node. Each names the next in its first link. */
    uint32_t taken; /* Nodes that are not free. */
    struct doc_page **pages;
    uint32_t pages_cap;
    uint64_t bytes;
};

void directory_init(struct directory *d);
void directory_free(struct directory *d);

/* `links` is a node's maximum on the lowest level, and must be positive. */
void store_init(struct store *s, struct directory *d, uint32_t seat, uint32_t code_bytes,
                uint32_t links);
/* Frees all its memory and leaves it empty. No other thread may be looking at its pages. */
void store_clear(struct store *s);
/* Returns a new node without links for the document, or NO_NODE, with nothing changed, if memory
 * runs out. *was_out is its former node, which is not freed. */
uint32_t store_take(struct store *s, uint32_t doc, uint32_t *was_out);
/* The document has no node any more. Returns the one it had, which stays. */
uint32_t store_forget(struct store *s, uint32_t doc);
/* The node may be used again. */
void store_give(struct store *s, uint32_t id);
void store_prefetch(const struct store *s, uint32_t doc); /* For store_find(). */
/* Returns NO_NODE if the document has none. */
uint32_t store_find(const struct store *s, uint32_t doc);

/* ---- the nodes of all members */

HOT_INLINE uintptr_t store_entry(const struct store *s, uint32_t id)
{
    return atomic_load(&atomic_load(&s->directory->entries)[id >> s->shift]);
}
HOT_INLINE uint32_t store_seat(const struct store *s, uint32_t id)
{
    return (uint32_t)(store_entry(s, id) % SEATS_MAX);
}
HOT_INLINE uint8_t *store_page(const struct store *s, uint32_t id)
{
    return (uint8_t *)(store_entry(s, id) & ~(uintptr_t)(SEATS_MAX - 1));
}
HOT_INLINE struct node *store_node(const struct store *s, uint32_t id)
{
    size_t place = id & ((1u << s->shift) - 1);
    return (struct node *)(void *)(store_page(s, id) + place * s->stride);
}
HOT_INLINE uint32_t *store_doc_at(const struct store *s, uint32_t id)
{
    return (uint32_t *)(void *)(store_page(s, id) - s->head_bytes) + (id & ((1u << s->shift) - 1));
}
/* Its number among the documents of the node's owner. A removed node keeps it. */
HOT_INLINE uint32_t store_doc(const struct store *s, uint32_t id)
{
    return *store_doc_at(s, id);
}
HOT_INLINE node_link *store_links(const struct store *s, struct node *n)
{
    return (node_link *)(void *)((uint8_t *)n + s->links_at);
}
HOT_INLINE struct node_rest *store_rest(const struct store *s, const struct node *n)
{
    return (struct node_rest *)((uintptr_t)n + s->stride) - 1;
}
/* Above all numbers of nodes so far. */
static inline uint32_t store_end(const struct store *s)
{
    return s->directory->count << s->shift;
}
/* Returns the first number at or after `id` that has a page, or NO_NODE. The caller holds the
 * graph's upkeep. */
static inline uint32_t store_next(const struct store *s, uint32_t id)
{
    for (; id < store_end(s); id = ((id >> s->shift) + 1) << s->shift)
        if (store_entry(s, id) != 0) return id;
    return NO_NODE;
}

/* ---- the nodes of this member, free ones too */

static inline uint32_t store_own_count(const struct store *s)
{
    return (uint32_t)(s->own.len / sizeof(uint32_t)) << s->shift;
}
HOT_INLINE uint32_t store_own(const struct store *s, uint32_t at)
{
    uint32_t page = ((const uint32_t *)(const void *)s->own.data)[at >> s->shift];
    return page << s->shift | (at & ((1u << s->shift) - 1));
}

#endif
