#include "engines/graph/store/valid.h"

#include "engines/graph/value/temporal.h"

#define NANOS_PER_MS 1000000

void graph_show_valid_at(struct gctx *c, int64_t at_ms)
{
    c->valid.at_ms = at_ms;
    c->valid.from_key = graph_name_find(c->txn, GRAPH_KEYS, BYTES_LIT("valid_from"));
    c->valid.to_key = graph_name_find(c->txn, GRAPH_KEYS, BYTES_LIT("valid_to"));
    c->valid.on = c->valid.from_key != GRAPH_NONE || c->valid.to_key != GRAPH_NONE;
}

/* Returns true if the time in this property is at or before at_ms. */
static bool has_come(struct gctx *c, struct gvalue entity, uint32_t key, int64_t at_ms,
                     bool if_missing)
{
    struct gvalue v;
    if (!graph_property(c, entity, key, &v) || v.type == GV_NULL) return if_missing;
    if (v.type == GV_INT) return v.i <= at_ms;
    if (v.type == GV_FLOAT) return v.f <= (double)at_ms;
    if (v.type == GV_DATE || v.type == GV_DATETIME || v.type == GV_LOCAL_DATETIME)
        return temporal_instant(temporal_of(v)) <= (__int128)at_ms * NANOS_PER_MS;
    return gctx_fail(c,
                     "TypeError: valid_from and valid_to must be Unix milliseconds, dates or "
                     "datetimes, but %s %u has a %s",
                     entity.type == GV_EDGE ? "edge" : "node", entity.id, gv_type_name(v.type));
}

static bool is_within(struct gctx *c, struct gvalue entity)
{
    return gctx_work(c, 4) && has_come(c, entity, c->valid.from_key, c->valid.at_ms, true) &&
           !has_come(c, entity, c->valid.to_key, c->valid.at_ms, false) && !c->failed;
}

bool graph__is_valid(struct gctx *c, struct gvalue entity)
{
    if (entity.type == GV_NODE) return is_within(c, entity);
    struct graph_edge e = graph_edge(c->txn, entity.id);
    return is_within(c, entity) && is_within(c, gv_node(e.source)) &&
           is_within(c, gv_node(e.target));
}

uint64_t graph_count_shown(struct gctx *c, bool edges, uint32_t label)
{
    if (!c->valid.on) return (edges ? graph_edge_count : graph_node_count)(c->txn, label);
    uint32_t ids[64], got = COUNT_OF(ids);
    uint64_t cursor = 0, count = 0;
    while (got == COUNT_OF(ids) && gctx_work(c, got)) {
        got = edges ? graph_scan_edges(c->txn, &cursor, ids, got)
                    : graph_scan_nodes(c->txn, label, &cursor, ids, got);
        for (uint32_t i = 0; i < got; i++)
            if (!edges || label == GRAPH_ANY || graph_edge(c->txn, ids[i]).type == label)
                count += graph__is_valid(c, edges ? gv_edge(ids[i]) : gv_node(ids[i]));
    }
    return count;
}

bool graph_invalidate(struct gctx *c, struct gvalue entity, int64_t at_ms)
{
    uint32_t key;
    if (!graph_name_add(c, GRAPH_KEYS, BYTES_LIT("valid_to"), &key)) return false;
    return has_come(c, entity, key, at_ms, false) ||
           (!c->failed && graph_set_property(c, entity, key, gv_int(at_ms)));
}
