/* engines/search/vector/store.h: the memory of graph nodes, which are quantized vectors with their
 * links, and the map from documents to nodes.
 *
 * Nodes are stored in pages and never move. Each page belongs to the store of one member of the
 * graph, which alone allocates and frees its nodes. A directory of all pages lets any thread find a
 * node by its number. Node numbers are reused; document numbers are not. */
#ifndef MOON_SEARCH_VECTOR_STORE_H
#define MOON_SEARCH_VECTOR_STORE_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "engines/search/field/docmap.h"
#include "shard/base/assert.h"
#include "shard/base/attr.h"
#include "shard/base/buf.h"

#define NO_NODE UINT32_MAX
/* Node numbers have 30 bits, which leaves two bits of a 32-bit id for flags. */
#define STORE_NODES_MAX (1u << 30)
/* The most members of a graph. A member's number fits into the low bits of a page's address. */
#define SEATS_MAX 64u

enum node_state {
    NODE_FREE,
    NODE_TAIL, /* Not linked into the graph yet; searches scan it. */
    NODE_LINKED,
    NODE_TWIN,  /* Has the same vector as a linked node, and is chained to that node (twins.c). */
    NODE_DEAD,  /* Removed, but searches still pass through it. */
    NODE_LEFT,  /* Removed, and the links to it are being replaced. */
    NODE_SPENT, /* Unreachable; its owner has been asked to free it. */
};

enum node_mark {
    MARK_LEVEL = 15,
    MARK_FLOATS = 16,       /* node_rest.floats is set, and stays until the node is freed. */
    MARK_WANTS_FLOATS = 32, /* Another member has asked the node's owner to load its floats. */
    /* The node's document was removed, but the node stays linked for the equal vectors chained to
     * it. */
    MARK_HOLLOW = 64,
};

typedef _Atomic uint32_t node_link;

/* A graph node. Its non-atomic fields are written before the first link to it, and never change
 * afterwards. */
struct node {
    /* The links above the lowest level, or NULL: for each level a count, and space for m. */
    node_link *upper;
    float scale;           /* Turns a dot product of codes into a cosine (codec.h). */
    float norm;            /* The norm of what was encoded: the vector minus the centre. */
    float length;          /* The length of the vector. For cosines it is 1, or 0. */
    _Atomic uint32_t next; /* The next node in the chain of equal vectors, or NO_NODE. */
    /* The number of the node's links on the lowest level. They are stored after the code. */
    _Atomic uint16_t links;
    /* The number of incoming links on the lowest level, at most UINT16_MAX. */
    _Atomic uint16_t known;
    /* The quantization error that codec_encode() returned, as the top 16 bits of a float, rounded up. */
    uint16_t error;
    _Atomic uint8_t marks, state;
    /* The quantized vector. It is aligned to half a cache line, so that no 32-byte load spans two
     * lines. */
    uint8_t code[];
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
/* True if the node belongs to a live document. Only the node's owner can rely on the result. */
HOT_INLINE bool node_has_doc(const struct node *n)
{
    uint8_t state = n->state;
    return state == NODE_TAIL || state == NODE_TWIN || (state == NODE_LINKED && !node_is_hollow(n));
}

/* The fields of a node that traversals seldom read. They are stored after its links. */
struct node_rest {
    float *floats; /* Valid only with MARK_FLOATS. */
    uint32_t id;
    union {
        uint32_t before; /* For NODE_TWIN: the previous node in its chain. */
        uint32_t place;  /* For NODE_TAIL: its position in the tail. */
    };
    uint32_t print; /* A hash of the vector as the client sent it. */
    /* A hash of the vector's floats, which are normalized for the cosine metric. */
    uint32_t likeness;
};

struct directory {
    /* For each page: the address of its first node plus its owner's member number (seat), or 0 if
     * the page is vacant. */
    _Atomic uintptr_t *_Atomic entries;
    _Atomic uint32_t count;
    pthread_mutex_t lock; /* Guards changes of the directory. */
    uint32_t cap, first_vacant;
    void *outgrown[32]; /* Earlier arrays of entries, which another thread may still be reading. */
};

struct store {
    struct directory *directory;
    uint32_t seat;
    /* A node's number is its page, followed by this many bits for its position in the page. */
    uint32_t shift;
    uint32_t stride, links_at;
    /* The size of a page's header, which holds the document number of each node. */
    uint32_t head_bytes;
    struct buf own;     /* The numbers of this store's pages. */
    struct buf extents; /* The memory blocks that the pages are carved from. */
    size_t extent_used;
    bool grows_gently; /* See vector_opts. */
    /* The head of the free list. Each free node stores the next one in its first link. */
    uint32_t free;
    uint32_t taken;       /* The number of nodes in use. */
    struct docmap by_doc; /* Each document's node. */
    uint64_t bytes;       /* Without those of `by_doc`. */
};

void directory_init(struct directory *d);
void directory_free(struct directory *d);

/* `links` is the most links of a node on the lowest level, and must be positive. */
void store_init(struct store *s, struct directory *d, uint32_t seat, uint32_t code_bytes,
                uint32_t links);
/* Frees all of the store's memory and leaves it empty. No other thread may be reading its pages. */
void store_clear(struct store *s);
void store_move(struct store *s); /* See vectors_move(). */
/* Allocates a node without links for the document. Returns NO_NODE, with nothing changed, if memory
 * runs out. *was_out gets the document's previous node, which is not freed. */
uint32_t store_take(struct store *s, uint32_t doc, uint32_t *was_out);
/* Removes the document from the map. Returns its node, which is not freed. */
uint32_t store_forget(struct store *s, uint32_t doc);
/* Puts the node on the free list. */
void store_give(struct store *s, uint32_t id);
/* Prefetches what store_find() will read. */
void store_prefetch(const struct store *s, uint32_t doc);
/* Returns the document's node, or NO_NODE if it has none. */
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
/* Returns the node's document number, which is local to the member that owns the node. A removed
 * node keeps it. */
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
/* Returns a number above all node numbers so far. */
static inline uint32_t store_end(const struct store *s)
{
    return s->directory->count << s->shift;
}
/* Returns the first node number at or after `id` whose page exists, or NO_NODE. The caller must
 * hold the graph's upkeep (upkeep_try_hold()). */
static inline uint32_t store_next(const struct store *s, uint32_t id)
{
    for (; id < store_end(s); id = ((id >> s->shift) + 1) << s->shift)
        if (store_entry(s, id) != 0) return id;
    return NO_NODE;
}

/* ---- This member's nodes, including free ones */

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
