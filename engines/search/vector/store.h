/* engines/search/vector/store.h: nodes, which are codes with their links, by number; and which document has which.
 * Nodes lie in chunks of 2 MiB, thousands of equal blocks; the first chunk grows up to that. Numbers of nodes are used again,
 * those of documents never are. */
#ifndef MOON_SEARCH_VECTOR_STORE_H
#define MOON_SEARCH_VECTOR_STORE_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/assert.h"
#include "shard/base/attr.h"

#define NO_NODE UINT32_MAX
#define STORE_NODES_MAX (1u << 30) /* two bits beside a number are for marks */

enum node_state {
    NODE_FREE,
    NODE_TAIL, /* not in the graph yet: searched one by one */
    NODE_LINKED,
    NODE_TWIN, /* has the code of a linked one, and hangs on that: twins.c */
    NODE_DEAD, /* removed, and still walked through */
    NODE_LEFT, /* removed, and being left by all links: free when the repair is through */
};

struct node {
    /* Links above the lowest level: for each level a count, and places for m. NULL: none. */
    uint32_t *upper;
    float scale;    /* codec.h */
    float norm;     /* of what was encoded: the vector less the centre */
    float length;   /* of the vector; for cosines 1, or 0 */
    uint32_t next;  /* twin; NO_NODE: none */
    uint16_t links; /* of the lowest level; they are behind the code */
    uint16_t known; /* by so many others there, at most UINT16_MAX */
    uint16_t error; /* of codec_encode(): the upper half of the float, rounded up */
    uint8_t level : 4, has_floats : 1;
    uint8_t state;
    uint8_t code[]; /* begins at half a line: no load of 32 bytes lies in two */
};
static_assert(offsetof(struct node, code) == 32, "half a line");

HOT_INLINE float node_error(const struct node *n)
{
    uint32_t bits = (uint32_t)n->error << 16;
    float error;
    __builtin_memcpy(&error, &bits, sizeof error);
    return error;
}

/* What walks seldom read. It lies behind the links. */
struct node_rest {
    float *floats; /* if node.has_floats */
    uint32_t id;
    union {
        uint32_t before; /* twin; NO_NODE: none */
        uint32_t place;  /* NODE_TAIL: in the tail */
    };
    uint32_t print; /* a hash of its blob */
};

struct chunk {
    uint8_t *nodes;
    uint32_t *docs; /* of each node, also of a removed one */
};
struct doc_page; /* nodes of 1,024 documents */

struct store {
    struct chunk *chunks;
    uint32_t chunks_count, chunks_cap;
    uint32_t shift;     /* a number is a chunk, and a place in it of so many bits */
    uint32_t per_chunk; /* nodes */
    uint32_t room;      /* nodes that the last chunk has room for */
    uint32_t used;      /* nodes in the last chunk that were used once */
    uint32_t stride, links_at;
    uint32_t free; /* the first free node, each names the next in its first link */
    struct doc_page **pages;
    uint32_t pages_cap;
    uint64_t bytes;
};

/* links: most of a node at the lowest level, > 0. */
void store_init(struct store *s, uint32_t code_bytes, uint32_t links);
void store_free(struct store *s);
/* A node for the document; its links are 0. NO_NODE: no memory, and nothing changed. was_out: the node it had, which stays. */
uint32_t store_take(struct store *s, uint32_t doc, uint32_t *was_out);
/* The document has no node any more. Returns the one it had, which stays. */
uint32_t store_forget(struct store *s, uint32_t doc);
/* The node may be used again. */
void store_give(struct store *s, uint32_t id);
/* The document of `from` has `to` now, which has none. */
void store_move(struct store *s, uint32_t from, uint32_t to);
uint32_t store_find(const struct store *s, uint32_t doc); /* NO_NODE: none */

HOT_INLINE struct node *store_node(const struct store *s, uint32_t id)
{
    uint8_t *nodes = s->chunks[id >> s->shift].nodes;
    return (struct node *)(void *)(nodes + (size_t)(id & ((1u << s->shift) - 1)) * s->stride);
}
HOT_INLINE uint32_t store_doc(const struct store *s, uint32_t id)
{
    return s->chunks[id >> s->shift].docs[id & ((1u << s->shift) - 1)];
}
HOT_INLINE uint32_t *store_links(const struct store *s, struct node *n)
{
    return (uint32_t *)(void *)((uint8_t *)n + s->links_at);
}
HOT_INLINE struct node_rest *store_rest(const struct store *s, const struct node *n)
{
    return (struct node_rest *)((uintptr_t)n + s->stride) - 1;
}
/* Above all numbers of nodes. */
static inline uint32_t store_end(const struct store *s)
{
    return s->chunks_count << s->shift;
}
/* The first number at or behind `id` that was used once; NO_NODE: there is none. */
static inline uint32_t store_next(const struct store *s, uint32_t id)
{
    uint32_t chunk = id >> s->shift, at = id & ((1u << s->shift) - 1);
    if (chunk < s->chunks_count && at >= (chunk + 1 < s->chunks_count ? s->per_chunk : s->used))
        id = ++chunk << s->shift;
    return chunk < s->chunks_count ? id : NO_NODE;
}

#endif
