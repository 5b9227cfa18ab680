/* engines/graph/store/heap.h: the blocks that one writer allocates and replaces ("retires"). Serial
 * numbers give the blocks' age. A version sees only blocks with numbers below its own, and a writer
 * may change newer blocks in place. */
#ifndef MOON_GRAPH_HEAP_H
#define MOON_GRAPH_HEAP_H

#include "shard/base/buf.h"

struct gblock {
    uint64_t serial : 52;
    /* The struct that begins with this header may use these bits. */
    uint64_t count : 11, inner : 1;
};
struct gblock_ref {
    /* NULL for a vacant entry, whose `bytes` then links to the next vacant one. */
    struct gblock *block;
    uint32_t bytes;
    bool lent; /* The running statement may hold pointers into the block. */
};
struct gheap {
    uint64_t first_serial;
    /* The blocks that this writer allocated, by serial number. A rollback frees them. */
    struct buf fresh;
    struct buf retired; /* The blocks that this writer replaced. They are freed after a commit. */
    uint32_t vacancy;   /* The index + 1 of a vacant entry in `fresh`, or 0. */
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
/* Allocates a block. Only its struct gblock header is initialised. */
MUST_CHECK void *gheap_try_alloc(struct gheap *h, size_t bytes);
void *gheap_alloc(struct gheap *h, size_t bytes);
/* Records that the writer's version no longer holds the block. */
void gheap_retire(struct gheap *h, struct gblock *b, size_t bytes);
/* Keeps the block until the transaction ends, even if it is retired. */
void gheap_lend(struct gheap *h, const struct gblock *b);
void gblock_free(struct gblock *b, size_t bytes);
/* For compaction, while only one version of the graph is in use. Returns the block's new address. */
MUST_CHECK void *gblock_move(struct gblock *b, size_t bytes);

#endif
