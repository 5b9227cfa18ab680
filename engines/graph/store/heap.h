/* engines/graph/store/heap.h: the blocks that one writer allocates and retires. A block's serial number tells its age:
 * a version sees only blocks below its own number, and a writer may change in place those from there on. */
#ifndef MOON_GRAPH_HEAP_H
#define MOON_GRAPH_HEAP_H

#include "shard/base/buf.h"

struct gblock {
    uint64_t serial : 52;
    uint64_t count : 11, inner : 1; /* for the struct that it begins */
};
struct gblock_ref {
    struct gblock *block; /* NULL: vacant, and `bytes` is the next vacancy */
    uint32_t bytes;
    bool lent; /* the statement may point into it */
};
struct gheap {
    uint64_t first_serial;
    struct buf fresh;   /* refs by serial: freed by a rollback */
    struct buf retired; /* refs: freed after a commit */
    uint32_t vacancy;   /* in fresh, plus 1; 0: none */
    size_t fresh_bytes, retired_bytes;
};

/* The allocator's size class. */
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
/* The writer's version holds it no more. */
void gheap_retire(struct gheap *h, struct gblock *b, size_t bytes);
/* It stays until the transaction ends, also if it is retired. */
void gheap_lend(struct gheap *h, const struct gblock *b);
void gblock_free(struct gblock *b, size_t bytes);

#endif
