/* engines/graph/store/heap.h: the blocks that one writer allocates and retires. A block's serial number tells its age:
 * a version sees only blocks below its own number, and a writer may change in place those from there on. */
#ifndef MOON_GRAPH_HEAP_H
#define MOON_GRAPH_HEAP_H

#include "shard/base/buf.h"

struct gblock {
    uint64_t serial : 52;
    /* The struct that begins with this header may use these bits. */
    uint64_t count : 11, inner : 1;
};
struct gblock_ref {
    /* If it is NULL the entry is vacant, and `bytes` links to the next vacancy. */
    struct gblock *block;
    uint32_t bytes;
    bool lent; /* The statement may point into the block. */
};
struct gheap {
    uint64_t first_serial;
    struct buf fresh;   /* References by serial to the blocks that a rollback frees. */
    struct buf retired; /* References to the blocks that are freed after a commit. */
    uint32_t vacancy;   /* The index + 1 of a vacancy in `fresh`, or 0. */
    size_t fresh_bytes, retired_bytes;
};

/* Rounds a size up to the allocator's size class. */
static inline size_t gblock_bytes(size_t bytes)
{
    size_t step = bytes <= 128 ? 16 : (size_t)1 << (61 - __builtin_clzll(bytes - 1));
    return (bytes + step - 1) & ~(step - 1);
}
static inline bool gheap_owns(const struct gheap *h, const struct gblock *b)
{
    return b->serial >= h->first_serial;
}
void gheap_init(struct gheap *h, uint64_t first_serial);
/* Only the struct gblock is initialised. */
MUST_CHECK void *gheap_try_alloc(struct gheap *h, size_t bytes);
void *gheap_alloc(struct gheap *h, size_t bytes);
/* Records that the writer's version no longer holds the block. */
void gheap_retire(struct gheap *h, struct gblock *b, size_t bytes);
/* Keeps the block until the transaction ends, even if it is retired. */
void gheap_lend(struct gheap *h, const struct gblock *b);
void gblock_free(struct gblock *b, size_t bytes);

#endif
