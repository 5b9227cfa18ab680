/* engines/graph/plan/hops.h: the relationships of one node that a traversal may follow. */
#ifndef MOON_GRAPH_HOPS_H
#define MOON_GRAPH_HOPS_H

#include "engines/graph/plan/run.h"

#define HOPS_BATCH 32

struct hops {
    uint32_t node;
    enum direction direction;
    /* Which of the node's lists is read: twice the type's index, plus 1 for incoming. */
    uint32_t list;
    uint32_t next, count;
    uint64_t cursor;
    /* Skip self-loops in one direction: they are both outgoing and incoming, but must count
     * once. */
    bool skips_loops;
    struct graph_hop batch[HOPS_BATCH];
};

static inline void hops_open(struct hops *h, uint32_t node, enum direction direction)
{
    h->node = node;
    h->direction = direction;
    h->list = h->next = h->count = 0;
    h->cursor = 0;
}
/* Returns false at the end, or if the query has failed. */
bool hops_next(struct run *r, const struct traversal *t, struct hops *h, struct graph_hop *out);

static inline enum direction direction_reversed(enum direction d)
{
    return d == DIRECTION_BOTH ? d : d == DIRECTION_IN ? DIRECTION_OUT : DIRECTION_IN;
}

#endif
