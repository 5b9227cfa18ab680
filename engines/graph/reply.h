/* engines/graph/reply.h: values in replies. A job writes into a buffer of its own, which counts as memory of the query. */
#ifndef MOON_GRAPH_REPLY_H
#define MOON_GRAPH_REPLY_H

#include "engines/graph/store/store.h"
#include "shard/resp/reply.h"

struct greply {
    struct reply r; /* It writes to `wire`. */
    struct buf wire;
    struct gctx *c;
    size_t charged;
    /* Cells are [type, value] and names are ids, as FalkorDB's clients read them. */
    bool compact;
    bool iso_times; /* All temporal values are sent as text, even in a compact reply. */
};
void greply_init(struct greply *out, struct gctx *c, uint8_t proto, bool compact);
/* These may suspend. */
MUST_CHECK bool greply_cell(struct greply *out, struct gvalue v);
/* Replies with an entity as the native commands show it: a plain map. */
MUST_CHECK bool greply_native(struct greply *out, struct gvalue entity);

#endif
