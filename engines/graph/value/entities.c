/* engines/graph/value/entities.c: properties, and the functions of nodes, edges and paths. */
#include "engines/graph/value/value_priv.h"

#include "engines/graph/store/store.h"
#include "engines/graph/store/valid.h"
#include "engines/graph/value/temporal.h"

#define T_KEYED (T_MAP | T_NODE | T_EDGE)

static bool check_exists(struct gctx *c, struct gvalue entity)
{
    return !c->strict || graph_exists(c->txn, entity) ||
           gctx_fail(c,
                     "EntityNotFound: %s %u was deleted by this query: read it before the DELETE",
                     gv_type_name(entity.type), entity.id);
}

bool gv_property(struct gctx *c, struct gvalue v, struct bytes key, struct gvalue *out)
{
    *out = gv_null();
    if (v.type == GV_MAP) {
        const struct gvalue *found = gv_map_find(v, key);
        if (found != NULL) *out = *found;
        return gctx_work(c, v.len / 4);
    }
    if (type_in(v.type, T_NODE | T_EDGE)) {
        uint32_t id = graph_name_find(c->txn, GRAPH_KEYS, key);
        return check_exists(c, v) && (id == GRAPH_NONE || graph_property(c, v, id, out));
    }
    if (v.type == GV_POINT) {
        if (bytes_is(key, "latitude")) *out = gv_float(gv__point(v).latitude);
        if (bytes_is(key, "longitude")) *out = gv_float(gv__point(v).longitude);
        return true;
    }
    if (v.type == GV_DURATION) return duration_field(c, duration_of(v), key, out);
    if (type_in(v.type, T_TEMPORAL)) return temporal_field(c, temporal_of(v), key, out);
    return v.type == GV_NULL || gv__mismatch(c, "reading a property", T_KEYED, v);
}

bool gv_properties(struct gctx *c, struct gvalue v, struct gvalue *out)
{
    if (v.type == GV_NULL || v.type == GV_MAP) return result(out, v);
    if (!type_in(v.type, T_KEYED)) return gv__mismatch(c, "properties", T_KEYED, v);
    if (!check_exists(c, v)) return false;
    uint32_t count = 0;
    while (graph_key_at(c->txn, v, count) != GRAPH_NONE)
        count++;
    struct gv_entry *entries = gv__alloc(c, count, sizeof *entries);
    if (entries == NULL) return false;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t key = graph_key_at(c->txn, v, i);
        entries[i].key = graph_name(c->txn, GRAPH_KEYS, key);
        if (!gctx_work(c, 2) || !graph_property(c, v, key, &entries[i].value)) return false;
    }
    *out = gv_map(entries, count);
    return gv_nest(c, out);
}

GFUNCTION(fn_properties)
{
    return gv_properties(c, args[0], out);
}

GFUNCTION(fn_keys)
{
    struct gvalue map = gv_null();
    if (!gv_properties(c, args[0], &map)) return false;
    struct gvalue *keys = gv__alloc(c, map.len, sizeof *keys);
    if (keys == NULL) return false;
    for (uint32_t i = 0; i < map.len; i++)
        keys[i] = gv_string(map.entries[i].key);
    return gctx_work(c, map.len) && result(out, gv_list(keys, map.len));
}

GFUNCTION(fn_id)
{
    return result(out, gv_int(args[0].id));
}

GFUNCTION(fn_labels)
{
    if (!check_exists(c, args[0])) return false;
    uint32_t len = 0;
    while (graph_label_at(c->txn, args[0].id, len) != GRAPH_NONE)
        len++;
    struct gvalue *labels = gv__alloc(c, len, sizeof *labels);
    if (labels == NULL) return false;
    for (uint32_t i = 0; i < len; i++)
        labels[i] =
            gv_string(graph_name(c->txn, GRAPH_LABELS, graph_label_at(c->txn, args[0].id, i)));
    return gctx_work(c, len) && result(out, gv_list(labels, len));
}

GFUNCTION(fn_has_labels)
{
    if (!check_exists(c, args[0])) return false;
    for (uint32_t i = 0; i < args[1].len; i++) {
        struct gvalue name = args[1].items[i];
        if (name.type != GV_STRING) return gv__mismatch(c, "hasLabels", T_STRING, name);
        if (!gctx_work(c, 2)) return false;
        if (!graph_has_label(c->txn, args[0].id,
                             graph_name_find(c->txn, GRAPH_LABELS, gv_bytes(name))))
            return result(out, gv_bool(false));
    }
    return result(out, gv_bool(true));
}

GFUNCTION(fn_type)
{
    return result(out,
                  gv_string(graph_name(c->txn, GRAPH_TYPES, graph_edge(c->txn, args[0].id).type)));
}

GFUNCTION(fn_start_node)
{
    return result(out, gv_node(graph_edge(c->txn, args[0].id).source));
}

GFUNCTION(fn_end_node)
{
    return result(out, gv_node(graph_edge(c->txn, args[0].id).target));
}

static bool add_degree(struct gctx *c, uint32_t node, bool incoming, uint32_t type, int64_t *sum)
{
    struct graph_hop hops[64];
    uint64_t cursor = 0;
    for (uint32_t got = COUNT_OF(hops); got == COUNT_OF(hops); *sum += got) {
        if (!gctx_work(c, 8)) return false;
        got = graph_scan_hops(c->txn, node, incoming, type, &cursor, hops, COUNT_OF(hops));
        for (uint32_t i = 0; c->valid.on && i < got; i++)
            *sum -= !graph_shows(c, gv_edge(hops[i].edge));
    }
    return !c->failed;
}

/* Counts a node's edges. The arguments are the node, and then edge types or one list of them. */
static bool degree(struct gctx *c, const struct gvalue *args, uint32_t count, bool incoming,
                   struct gvalue *out)
{
    struct gvalue types =
        count == 2 && args[1].type == GV_LIST ? args[1] : gv_list(args + 1, count - 1);
    *out = gv_int(0);
    if (count > 2 && args[1].type == GV_LIST)
        return gctx_fail(c,
                         "ArgumentError: Received %u arguments, expected at most 2: a list of edge "
                         "types stands alone",
                         count);
    if (!check_exists(c, args[0])) return false;
    for (uint32_t i = 0; i < types.len; i++) {
        struct gvalue name = types.items[i], repeated = gv_bool(false);
        if (name.type != GV_STRING) return gv__mismatch(c, "an edge type", T_STRING, name);
        if (!gv_operate(c, GV_IN, name, gv_list(types.items, i), &repeated)) return false;
        uint32_t type = graph_name_find(c->txn, GRAPH_TYPES, gv_bytes(name));
        if (!repeated.b && !add_degree(c, args[0].id, incoming, type, &out->i)) return false;
    }
    return types.len > 0 || add_degree(c, args[0].id, incoming, GRAPH_ANY, &out->i);
}

GFUNCTION(fn_indegree)
{
    return degree(c, args, count, true, out);
}

GFUNCTION(fn_outdegree)
{
    return degree(c, args, count, false, out);
}

static bool path_members(struct gctx *c, struct gvalue path, bool edges, struct gvalue *out)
{
    uint32_t len = path.len / 2 + !edges;
    struct gvalue *items = gv__alloc(c, len, sizeof *items);
    if (items == NULL) return false;
    for (size_t i = 0; i < len; i++)
        items[i] = edges ? gv_edge(path.ids[2 * i + 1]) : gv_node(path.ids[2 * i]);
    return gctx_work(c, len) && result(out, gv_list(items, len));
}

GFUNCTION(fn_nodes)
{
    return path_members(c, args[0], false, out);
}

GFUNCTION(fn_relationships)
{
    return path_members(c, args[0], true, out);
}

GFUNCTION(fn_length)
{
    return result(out, gv_int(args[0].len / 2));
}

const struct gfunction gv__entity_functions[] = {
    {"id", 1, 1, {T_NODE | T_EDGE}, T_INT, .run = fn_id},
    {"labels", 1, 1, {T_NODE}, T_LIST, .run = fn_labels},
    {"hasLabels", 2, 2, {T_NODE, T_LIST}, T_BOOL, .run = fn_has_labels},
    {"type", 1, 1, {T_EDGE}, T_STRING, .run = fn_type},
    {"properties", 1, 1, {T_KEYED}, T_MAP, .run = fn_properties},
    {"keys", 1, 1, {T_KEYED}, T_LIST, .run = fn_keys},
    {"startNode", 1, 1, {T_EDGE}, T_NODE, .run = fn_start_node},
    {"endNode", 1, 1, {T_EDGE}, T_NODE, .run = fn_end_node},
    {"indegree", 1, 255, {T_NODE, T_STRING | T_LIST}, T_INT, .run = fn_indegree},
    {"outdegree", 1, 255, {T_NODE, T_STRING | T_LIST}, T_INT, .run = fn_outdegree},
    {"nodes", 1, 1, {T_PATH}, T_LIST, .run = fn_nodes},
    {"relationships", 1, 1, {T_PATH}, T_LIST, .run = fn_relationships},
    {"length", 1, 1, {T_PATH}, T_INT, .run = fn_length},
    {0},
};
