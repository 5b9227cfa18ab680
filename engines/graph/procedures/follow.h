/* engines/graph/procedures/follow.h: the edges of a node that an algorithm follows, one by one. */
#ifndef MOON_GRAPH_FOLLOW_H
#define MOON_GRAPH_FOLLOW_H

#include "engines/graph/procedures/collections.h"
#include "engines/graph/store/store.h"

enum gdirection { GDIRECTION_OUT, GDIRECTION_IN, GDIRECTION_BOTH };
struct gfollow {
    const struct gidset *types; /* The edge types to follow, which may include GRAPH_ANY. */
    enum gdirection direction;
    uint32_t node;
    /* The remaining fields must start zeroed. */
    uint32_t scan, at, count;
    uint64_t cursor;
    struct graph_hop hops[16];
};
/* Returns false at the end, or if c->failed is set. With GDIRECTION_BOTH a self-loop comes
 * twice. */
bool gfollow_next(struct gctx *c, struct gfollow *f, struct graph_hop *out);
/* Does one level of a breadth-first search. Adds to `seen` the neighbours of its nodes from index
 * *at on, each with the edge that first led to it. *at then indexes the first node of the new
 * level. */
bool gfollow_level(struct gctx *c, const struct gidset *types, enum gdirection direction,
                   struct gidset *seen, uint32_t *at);
/* Adds the ids of a name or a list of names to `out`. Null or an empty list adds GRAPH_ANY. */
bool gfollow_names(struct gctx *c, enum graph_names kind, struct gvalue names, struct gidset *out);

#endif
