/* engines/graph/reply.h: writes Cypher values into replies. A job writes into its own buffer, which
 * counts as memory of the query. */
#ifndef MOON_GRAPH_REPLY_H
#define MOON_GRAPH_REPLY_H

#include "engines/graph/store/store.h"
#include "shard/resp/reply.h"

struct greply {
    struct reply r; /* Writes to `wire`. */
    struct buf wire;
    struct gctx *c;
    size_t charged;
    /* Cells are [type, value] and names are ids, as FalkorDB's clients read them. */
    bool compact;
    bool iso_times; /* All temporal values are sent as text, even in a compact reply. */
};
void greply_init(struct greply *out, struct gctx *c, uint8_t proto, bool compact);
/* These functions may suspend the query. */
MUST_CHECK bool greply_cell(struct greply *out, struct gvalue v);
MUST_CHECK bool greply_line(struct greply *out, struct bytes text);
/* Writes an entity as a plain map, the format of the non-Cypher commands. */
MUST_CHECK bool greply_native(struct greply *out, struct gvalue entity);

#endif
