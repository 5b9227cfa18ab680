/* engines/graph/named.h: nodes that have a name, and properties given as a JSON object, as in
 * GRAPH.ADDNODE g alice Person '{"age":30}'. The name is the property `_name`. Each label that has named nodes gets a range index
 * on that property, so finding a name does not scan the graph. These functions run inside a graph job, on the graph's shard. When
 * they return false with c->failed set, the error is in the context. */
#ifndef MOON_GRAPH_NAMED_H
#define MOON_GRAPH_NAMED_H

#include "engines/graph/store/store.h"

/* Tells whether any node of the graph has ever had a name. */
bool gnamed_in_use(const struct gctx *c);
/* Finds the node with this name. Without `scans`, only nodes in an index on the name are found.
 * Fails if several nodes have the name. */
bool gnamed_find(struct gctx *c, struct bytes name, bool scans, uint32_t *node_out);
/* Gives a new node its name. Fails if the name is taken. */
bool gnamed_assign(struct gctx *c, uint32_t node, struct bytes label, struct bytes name);
/* Sets a property for each member of a JSON object. A null member removes the property. */
bool gnamed_set_json(struct gctx *c, struct gvalue entity, struct bytes json);

#endif
