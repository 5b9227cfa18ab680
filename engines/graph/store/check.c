/* The invariants of a graph, for tests and DEBUG. */
#include "engines/graph/store/store_priv.h"

/* Checks a node's edges in one direction, and adds their number to *count. */
static bool check_hops(const struct graph_txn *t, uint32_t node, bool incoming, uint64_t *count)
{
    struct graph_hop hop;
    for (uint64_t cursor = 0; graph_scan_hops(t, node, incoming, GRAPH_ANY, &cursor, &hop, 1) == 1;
         ++*count) {
        if (!graph_exists(t, gv_edge(hop.edge))) return false;
        struct graph_edge e = graph_edge(t, hop.edge);
        if (e.source != (incoming ? hop.node : node) || e.target != (incoming ? node : hop.node))
            return false;
    }
    return true;
}

static bool check_label(const struct graph_txn *t, uint32_t label)
{
    uint32_t node, count = 0;
    for (uint64_t cursor = 0; graph_scan_nodes(t, label, &cursor, &node, 1) == 1; count++)
        if (!graph_has_label(t, node, label)) return false;
    return count == graph_node_count(t, label);
}

static bool check_version(const struct graph_txn *t)
{
    uint64_t nodes = 0, hops = 0, labels = 0, typed = 0, edges = graph_edge_count(t, GRAPH_ANY);
    uint32_t node;
    for (uint64_t cursor = 0; graph_scan_nodes(t, GRAPH_ANY, &cursor, &node, 1) == 1; nodes++) {
        if (!check_hops(t, node, false, &hops) || !check_hops(t, node, true, &hops)) return false;
        labels += grecord_view(graph__record(t, gv_node(node))).label_count;
    }
    for (uint32_t i = 0; i < graph_name_count(t, GRAPH_LABELS); i++) {
        if (!check_label(t, i)) return false;
        labels -= graph_node_count(t, i);
    }
    for (uint32_t i = 0; i < graph_name_count(t, GRAPH_TYPES); i++)
        typed += graph_edge_count(t, i);
    for (uint32_t i = 0; (i = gslots_next_used(&t->now.indexes, i)) != GSLOTS_END; i++)
        if (!graph__check_index(t, i)) return false;
    return nodes == graph_node_count(t, GRAPH_ANY) && labels == 0 && typed == edges &&
           hops == 2 * edges;
}

bool graph_check(struct graph *g)
{
    struct graph_txn *t = graph_begin(g, false);
    bool ok = check_version(t);
    graph_end(t);
    return ok;
}
