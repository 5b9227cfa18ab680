/* engines/graph/procedures/collections.h: containers in a query's memory pool. Growing them counts
 * as work, so it may suspend the query. A container that is zeroed except for `pool` is empty. A
 * NULL pool means gctx_alloc(). */
#ifndef MOON_GRAPH_COLLECTIONS_H
#define MOON_GRAPH_COLLECTIONS_H

#include "engines/graph/value/value.h"

void *garray_zeroed(struct gctx *c, struct gpool *pool, size_t count, size_t size);
/* Makes space for one more item in an array that only this function has grown. Returns the array,
 * which may have moved. */
void *garray_grow(struct gctx *c, struct gpool *pool, void *items, uint32_t count, size_t size);

/* An entry of a gidset, which is a set of ids in insertion order. Each id has a value that starts
 * as zero. */
struct gid {
    uint32_t id;
    union {
        double score;
        uint32_t edge;
        void *item;
    };
};
struct gidset {
    struct gpool *pool;
    struct gid *items;
    uint32_t *slots; /* The hash table. Each slot holds an index into `items`, plus one. */
    uint32_t count;
    size_t slot_count;
};
/* The result is valid until the next id is added. */
struct gid *gidset_find(const struct gidset *s, uint32_t id);
/* Adds the id, or returns its existing entry. */
struct gid *gidset_add(struct gctx *c, struct gidset *s, uint32_t id);

/* An item of a min-priority queue, ordered by `first`, then `second`, then `third`. */
struct gqueued {
    double first, second;
    uint32_t third;
    const void *item;
};
struct gqueue {
    struct gpool *pool;
    struct gqueued *items;
    uint32_t count, count_max;
};
bool gqueue_push(struct gctx *c, struct gqueue *q, struct gqueued item);
/* Returns false if the queue is empty, or c->failed is set. */
bool gqueue_pop(struct gctx *c, struct gqueue *q, struct gqueued *out);

#endif
