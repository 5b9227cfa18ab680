/* engines/graph/procedures/follow.c: iterates over a node's edges, with one scan of the store for
 * each edge type and direction. */
#include "engines/graph/procedures/follow.h"
#include "engines/graph/store/valid.h"

static bool next_hop(struct gctx *c, struct gfollow *f, struct graph_hop *out)
{
    uint32_t types = f->types->count, scans = f->direction == GDIRECTION_BOTH ? 2 * types : types;
    while (f->at == f->count) {
        if (f->scan == scans || !gctx_work(c, 8 + f->count)) return false;
        bool incoming = f->direction == GDIRECTION_IN || f->scan >= types;
        f->count = graph_scan_hops(c->txn, f->node, incoming, f->types->items[f->scan % types].id,
                                   &f->cursor, f->hops, COUNT_OF(f->hops));
        f->at = 0;
        if (f->count < COUNT_OF(f->hops)) {
            f->scan++;
            f->cursor = 0;
        }
    }
    *out = f->hops[f->at++];
    return true;
}

bool gfollow_next(struct gctx *c, struct gfollow *f, struct graph_hop *out)
{
    while (next_hop(c, f, out))
        if (graph_shows(c, gv_edge(out->edge))) return true;
    return false;
}

bool gfollow_names(struct gctx *c, enum graph_names kind, struct gvalue names, struct gidset *out)
{
    struct gvalue list = names.type == GV_LIST ? names : gv_list(&names, names.type != GV_NULL);
    for (uint32_t i = 0; i < list.len; i++) {
        if (list.items[i].type != GV_STRING)
            return gctx_fail(c,
                             "TypeError: Type mismatch: a label or relationship type must be a "
                             "String but was %s",
                             gv_type_name(list.items[i].type));
        if (gidset_add(c, out, graph_name_find(c->txn, kind, gv_bytes(list.items[i]))) == NULL)
            return false;
    }
    return list.len > 0 || gidset_add(c, out, GRAPH_ANY) != NULL;
}

bool gfollow_level(struct gctx *c, const struct gidset *types, enum gdirection direction,
                   struct gidset *seen, uint32_t *at)
{
    for (uint32_t end = seen->count; *at < end && !c->failed; ++*at) {
        struct gfollow edges = {
            .types = types, .direction = direction, .node = seen->items[*at].id};
        for (struct graph_hop hop; gfollow_next(c, &edges, &hop);) {
            uint32_t before = seen->count;
            struct gid *node = gidset_add(c, seen, hop.node);
            if (node == NULL) return false;
            if (seen->count > before) node->edge = hop.edge;
        }
    }
    return !c->failed;
}
