/* engines/graph/store/valid.h: valid time. An entity is valid from its property valid_from up to,
 * but not including, its valid_to; a missing end is open. All code that finds entities for a query
 * checks them here. A result of false means that the entity is hidden, or the query has failed. */
#ifndef MOON_GRAPH_VALID_H
#define MOON_GRAPH_VALID_H

#include "engines/graph/store/store.h"

/* Turns on VALID_AT. c->txn must be set. */
void graph_show_valid_at(struct gctx *c, int64_t at_ms);
bool graph__is_valid(struct gctx *c, struct gvalue entity);
/* True if the entity is valid at the query's time. An edge also needs both its end nodes to be
 * valid. */
static inline bool graph_shows(struct gctx *c, struct gvalue entity)
{
    return likely(!c->valid.on) || graph__is_valid(c, entity);
}
/* Like graph_node_count() or graph_edge_count(), but counts only the entities that are valid at the
 * query's time. */
uint64_t graph_count_shown(struct gctx *c, bool edges, uint32_t label);
/* Ends the validity of an entity, unless it ends earlier. */
bool graph_invalidate(struct gctx *c, struct gvalue entity, int64_t at_ms);

#endif
