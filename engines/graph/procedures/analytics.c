/* engines/graph/procedures/analytics.c: algorithms over a whole graph. Each first copies the chosen nodes and edges into
 * compressed sparse rows, where parallel edges count once. */
#include "engines/graph/procedures/procedures_priv.h"

#include <math.h>

#include "engines/graph/store/valid.h"
#include "shard/base/rng.h"

#define DAMPING 0.85
#define PAGERANK_ROUNDS_MAX 100
/* PageRank has converged when the sum of all changes in a round is below this. */
#define PAGERANK_TOLERANCE 1e-7

/* A graph as compressed sparse rows. Nodes are numbered from 0 in the order of their ids. Node v
 * leads to targets[starts[v]] … targets[starts[v + 1] - 1]. */
struct csr {
    uint32_t count;
    uint32_t *ids, *starts, *targets;
};

/* Sets numbers[id] to the node's number plus one. */
static bool choose_nodes(struct gctx *c, const struct gidset *labels, uint32_t *numbers,
                         struct csr *g)
{
    uint32_t ids[64], chosen = 0;
    for (uint32_t l = 0; l < labels->count; l++) {
        uint64_t cursor = 0;
        for (uint32_t got = COUNT_OF(ids); got == COUNT_OF(ids);) {
            if (!gctx_work(c, got)) return false;
            got = graph_scan_nodes(c->txn, labels->items[l].id, &cursor, ids, COUNT_OF(ids));
            for (uint32_t i = 0; i < got; i++)
                chosen += graph_shows(c, gv_node(ids[i])) && numbers[ids[i]]++ == 0;
        }
    }
    g->ids = garray_zeroed(c, NULL, chosen, sizeof *g->ids);
    if (g->ids == NULL) return false;
    for (uint32_t id = 0; g->count < chosen && gctx_work(c, 1); id++) {
        if (numbers[id] == 0) continue;
        g->ids[g->count++] = id;
        numbers[id] = g->count;
    }
    return !c->failed;
}

static bool csr_build(struct gctx *c, struct gvalue label_names, struct gvalue type_names,
                      enum gdirection direction, struct csr *g)
{
    struct gidset labels = {0}, types = {0};
    if (!gfollow_names(c, GRAPH_LABELS, label_names, &labels) ||
        !gfollow_names(c, GRAPH_TYPES, type_names, &types))
        return false;
    uint32_t *numbers = garray_zeroed(c, NULL, graph_id_bound(c->txn, false), sizeof *numbers);
    if (numbers == NULL || !choose_nodes(c, &labels, numbers, g)) return false;
    uint64_t room = 0;
    for (uint32_t i = 0; i < types.count; i++)
        room +=
            graph_edge_count(c->txn, types.items[i].id) * (direction == GDIRECTION_BOTH ? 2 : 1);
    if (room > UINT32_MAX)
        return gctx_fail(c, "ArgumentError: too many edges for this algorithm: choose fewer with "
                            "relationshipTypes");
    uint32_t *last_source = garray_zeroed(c, NULL, g->count, sizeof *last_source);
    g->starts = garray_zeroed(c, NULL, (size_t)g->count + 1, sizeof *g->starts);
    g->targets = gctx_alloc(c, room * sizeof *g->targets);
    if (last_source == NULL || g->starts == NULL || g->targets == NULL) return false;
    for (uint32_t v = 0, used = 0; v < g->count && !c->failed; v++) {
        struct gfollow edges = {.types = &types, .direction = direction, .node = g->ids[v]};
        for (struct graph_hop hop; gfollow_next(c, &edges, &hop);) {
            uint32_t w = numbers[hop.node] - 1;
            if (numbers[hop.node] == 0 || last_source[w] == v + 1) continue;
            last_source[w] = v + 1;
            g->targets[used++] = w;
        }
        g->starts[v + 1] = used;
    }
    return !c->failed;
}

/* Reads nodeLabels, relationshipTypes and up to two options of the algorithm's own. */
static bool csr_by_options(struct gctx *c, struct gprocedure_call *call,
                           const struct goption own[2], enum gdirection direction, struct csr *g)
{
    struct gvalue labels = gv_null(), types = gv_null();
    const struct goption options[] = {{"nodeLabels", GV_LIST, &labels},
                                      {"relationshipTypes", GV_LIST, &types},
                                      own[0],
                                      own[1],
                                      {0}};
    return gproc__options(c, gproc__arg(call, 0), options) &&
           csr_build(c, labels, types, direction, g);
}

/* The loop condition for the edges of v. It also counts work, since one node may have most of the
 * edges. */
static inline bool within(struct gctx *c, const struct csr *g, uint32_t v, uint32_t edge)
{
    return edge < g->starts[v + 1] && (edge % 16 != 0 || gctx_work(c, 8));
}

/* The loop condition for nodes. It also counts work. */
static inline bool below(struct gctx *c, uint32_t v, uint32_t count)
{
    return v < count && !c->failed && gctx_work(c, 1);
}

static bool yield_scores(struct gctx *c, struct gprocedure_call *call, const struct csr *g,
                         const double *scores)
{
    for (uint32_t v = 0; below(c, v, g->count); v++)
        if (!call->yield(call, (struct gvalue[]){gv_node(g->ids[v]), gv_float(scores[v])}))
            return false;
    return !c->failed;
}

/* Yields each node with its group, which is identified by the id of one of its nodes. */
static bool yield_groups(struct gctx *c, struct gprocedure_call *call, const struct csr *g,
                         const uint32_t *groups)
{
    for (uint32_t v = 0; below(c, v, g->count); v++)
        if (!call->yield(call, (struct gvalue[]){gv_node(g->ids[v]), gv_int(g->ids[groups[v]])}))
            return false;
    return !c->failed;
}

static uint32_t *own_groups(struct gctx *c, const struct csr *g)
{
    uint32_t *groups = garray_zeroed(c, NULL, g->count, sizeof *groups);
    for (uint32_t v = 0; groups != NULL && below(c, v, g->count); v++)
        groups[v] = v;
    return groups;
}

/* ---- PageRank by power iteration. A node without outgoing edges spreads its rank over all
 * nodes. */

static double pagerank_round(struct gctx *c, const struct csr *g, double *ranks, double *received)
{
    double to_all = 0, change = 0;
    for (uint32_t v = 0; below(c, v, g->count); v++) {
        uint32_t degree = g->starts[v + 1] - g->starts[v];
        double share = ranks[v] / (degree > 0 ? degree : g->count);
        if (degree == 0) to_all += share;
        for (uint32_t e = g->starts[v]; within(c, g, v, e); e++)
            received[g->targets[e]] += share;
    }
    for (uint32_t v = 0; below(c, v, g->count); v++) {
        double rank = (1 - DAMPING) / g->count + DAMPING * (received[v] + to_all);
        change += fabs(rank - ranks[v]);
        ranks[v] = rank;
        received[v] = 0;
    }
    return change;
}

bool gproc__pagerank(struct gctx *c, struct gprocedure_call *call)
{
    struct csr g = {0};
    if (!csr_build(c, gproc__arg(call, 0), gproc__arg(call, 1), GDIRECTION_OUT, &g)) return false;
    double *ranks = garray_zeroed(c, NULL, g.count, 2 * sizeof *ranks);
    if (ranks == NULL) return false;
    for (uint32_t v = 0; below(c, v, g.count); v++)
        ranks[v] = 1.0 / g.count;
    for (int round = 0; round < PAGERANK_ROUNDS_MAX; round++)
        if (pagerank_round(c, &g, ranks, ranks + g.count) < PAGERANK_TOLERANCE) break;
    return yield_scores(c, call, &g, ranks);
}

/* ---- Weakly connected components, by union-find with the lowest node as the root */

static uint32_t root_of(struct gctx *c, uint32_t *parents, uint32_t v)
{
    for (; parents[v] != v && gctx_work(c, 1); v = parents[v])
        parents[v] = parents[parents[v]];
    return v;
}

bool gproc__components(struct gctx *c, struct gprocedure_call *call)
{
    struct csr g = {0};
    if (!csr_by_options(c, call, (struct goption[2]){{0}}, GDIRECTION_OUT, &g)) return false;
    uint32_t *parents = own_groups(c, &g);
    if (parents == NULL) return false;
    for (uint32_t v = 0; below(c, v, g.count); v++) {
        for (uint32_t e = g.starts[v]; within(c, &g, v, e); e++) {
            uint32_t a = root_of(c, parents, v), b = root_of(c, parents, g.targets[e]);
            parents[a > b ? a : b] = a > b ? b : a;
        }
    }
    for (uint32_t v = 0; below(c, v, g.count); v++)
        parents[v] = parents[parents[v]];
    return yield_groups(c, call, &g, parents);
}

/* ---- Minimum spanning forest (Prim), ignoring edge direction. It reads the store, not the compact
 * copy, since parallel edges may have different weights. */

struct forest {
    struct gidset types;
    /* Indexed by node id: nonzero for a selected node that is in no tree yet. */
    uint32_t *unreached;
    uint32_t key; /* The property that holds the weight. */
    double sign;
    /* The edges that leave the tree, ordered by weight and then id. Edges without a weight come
     * last. */
    struct gqueue queue;
};

static bool reach(struct gctx *c, struct forest *f, uint32_t node)
{
    struct gfollow edges = {.types = &f->types, .direction = GDIRECTION_BOTH, .node = node};
    f->unreached[node] = 0;
    for (struct graph_hop hop; gfollow_next(c, &edges, &hop);) {
        struct gvalue weight = gv_null();
        if (f->unreached[hop.node] == 0) continue;
        if (f->key != GRAPH_NONE && !graph_property(c, gv_edge(hop.edge), f->key, &weight)) break;
        bool weighs = gv_is_number(weight) && !isnan(gv_double(weight));
        struct gqueued item = {.first = !weighs,
                               .second = weighs ? f->sign * gv_double(weight) : 0,
                               .third = hop.edge};
        if (!gqueue_push(c, &f->queue, item)) break;
    }
    return !c->failed;
}

/* Grows the spanning tree of `root`, and returns its number of nodes. It has one edge fewer. */
static uint32_t grow_tree(struct gctx *c, struct forest *f, uint32_t root, struct gvalue *nodes,
                          struct gvalue *edges)
{
    uint32_t count = 1;
    nodes[0] = gv_node(root);
    if (!reach(c, f, root)) return count;
    for (struct gqueued next; gqueue_pop(c, &f->queue, &next);) {
        uint32_t source = graph_edge(c->txn, next.third).source;
        uint32_t node = f->unreached[source] != 0 ? source : graph_edge(c->txn, next.third).target;
        if (f->unreached[node] == 0) continue;
        edges[count - 1] = gv_edge(next.third);
        nodes[count++] = gv_node(node);
        if (!reach(c, f, node)) break;
    }
    return count;
}

static bool forest_options(struct gctx *c, struct gvalue map, struct forest *f,
                           struct gidset *labels)
{
    struct gvalue label_names = gv_null(), types = gv_null(), weight = gv_null();
    struct gvalue objective = gv_string(BYTES_LIT("minimize"));
    const struct goption options[] = {{"nodeLabels", GV_LIST, &label_names},
                                      {"relationshipTypes", GV_LIST, &types},
                                      {"weightAttribute", GV_STRING, &weight},
                                      {"objective", GV_STRING, &objective},
                                      {0}};
    if (!gproc__options(c, map, options)) return false;
    f->sign = bytes_is(gv_bytes(objective), "maximize") ? -1 : 1;
    if (f->sign > 0 && !bytes_is(gv_bytes(objective), "minimize"))
        return gctx_fail(c, "ArgumentError: the objective is 'minimize' or 'maximize'");
    f->key =
        weight.type == GV_NULL ? GRAPH_NONE : graph_name_find(c->txn, GRAPH_KEYS, gv_bytes(weight));
    if (weight.type != GV_NULL && f->key == GRAPH_NONE)
        return gctx_fail(
            c, "ArgumentError: weightAttribute names no property: see CALL db.propertyKeys()");
    return gfollow_names(c, GRAPH_LABELS, label_names, labels) &&
           gfollow_names(c, GRAPH_TYPES, types, &f->types) &&
           (gidset_find(&f->types, GRAPH_NONE) == NULL ||
            gctx_fail(c, "ArgumentError: relationshipTypes names an unknown type: see CALL "
                         "db.relationshipTypes()"));
}

bool gproc__forest(struct gctx *c, struct gprocedure_call *call)
{
    struct forest f = {0};
    struct gidset labels = {0};
    struct csr g = {0};
    if (!forest_options(c, gproc__arg(call, 0), &f, &labels)) return false;
    f.unreached = garray_zeroed(c, NULL, graph_id_bound(c->txn, false), sizeof *f.unreached);
    if (f.unreached == NULL || !choose_nodes(c, &labels, f.unreached, &g)) return false;
    struct gvalue *nodes = garray_zeroed(c, NULL, g.count, 2 * sizeof *nodes);
    if (nodes == NULL) return false;
    /* Compute all trees before yielding the first row, since the rest of the query may change the
     * graph. */
    uint32_t *sizes = garray_zeroed(c, NULL, g.count, sizeof *sizes), trees = 0;
    if (sizes == NULL) return false;
    for (uint32_t v = 0, used = 0; below(c, v, g.count); v++) {
        if (f.unreached[g.ids[v]] == 0) continue;
        sizes[trees] = grow_tree(c, &f, g.ids[v], nodes + used, nodes + g.count + used);
        used += sizes[trees++];
    }
    for (uint32_t t = 0; below(c, t, trees); nodes += sizes[t++]) {
        struct gvalue row[] = {gv_list(nodes + g.count, sizes[t] - 1), gv_list(nodes, sizes[t])};
        if (!call->yield(call, row)) return false;
    }
    return !c->failed;
}

/* ---- betweenness (Brandes 2001), along the direction of edges */

struct reached {
    /* The number of shortest paths from the source. In a large grid it overflows a double. */
    long double paths;
    double dependency;
    uint32_t level; /* 0 until the node is reached. */
} __attribute__((packed, aligned(8)));

/* `nodes` is all zero before and after. */
static void add_dependencies(struct gctx *c, const struct csr *g, uint32_t source,
                             struct reached *nodes, uint32_t *queue, double *scores)
{
    uint32_t count = 1;
    queue[0] = source;
    nodes[source] = (struct reached){.paths = 1, .level = 1};
    for (uint32_t i = 0; below(c, i, count); i++) {
        uint32_t v = queue[i];
        for (uint32_t e = g->starts[v]; within(c, g, v, e); e++) {
            struct reached *next = &nodes[g->targets[e]];
            if (next->level == 0) {
                next->level = nodes[v].level + 1;
                queue[count++] = g->targets[e];
            }
            if (next->level == nodes[v].level + 1) next->paths += nodes[v].paths;
        }
    }
    for (uint32_t i = 1; below(c, i, count); i++) {
        uint32_t v = queue[count - i];
        for (uint32_t e = g->starts[v]; within(c, g, v, e); e++) {
            const struct reached *next = &nodes[g->targets[e]];
            if (next->level == nodes[v].level + 1)
                nodes[v].dependency +=
                    (double)(nodes[v].paths / next->paths) * (1 + next->dependency);
        }
        scores[v] += nodes[v].dependency;
    }
    for (uint32_t i = 0; below(c, i, count); i++)
        nodes[queue[i]] = (struct reached){0};
}

bool gproc__betweenness(struct gctx *c, struct gprocedure_call *call)
{
    struct csr g = {0};
    struct gvalue samples = gv_int(INT64_MAX), seed = gv_int(0);
    const struct goption own[2] = {{"samplingSize", GV_INT, &samples},
                                   {"samplingSeed", GV_INT, &seed}};
    if (!csr_by_options(c, call, own, GDIRECTION_OUT, &g) ||
        !gproc__expect_range(c, "samplingSize", samples, 1, INT64_MAX))
        return false;
    struct reached *nodes = garray_zeroed(c, NULL, g.count, sizeof *nodes);
    uint32_t *queue = garray_zeroed(c, NULL, g.count, sizeof *queue);
    double *scores = garray_zeroed(c, NULL, g.count, sizeof *scores);
    if (nodes == NULL || queue == NULL || scores == NULL) return false;
    struct rng rng;
    rng_seed(&rng, (uint64_t)seed.i);
    for (uint32_t v = 0; below(c, v, g.count); v++) {
        if (rng_below(&rng, g.count - v) >= (uint64_t)samples.i) continue;
        samples.i--;
        add_dependencies(c, &g, v, nodes, queue, scores);
    }
    return yield_scores(c, call, &g, scores);
}

/* ---- Label propagation. In each round, all nodes simultaneously take the most common label around
 * them; the lowest wins a tie. A node's own label also has a vote, or two neighbours would swap
 * labels forever. */

/* `votes` is all zero before and after. */
static uint32_t commonest(struct gctx *c, const struct csr *g, uint32_t v, const uint32_t *labels,
                          uint32_t *votes)
{
    uint32_t best = labels[v];
    votes[best] = 1;
    for (uint32_t e = g->starts[v]; within(c, g, v, e); e++) {
        uint32_t label = labels[g->targets[e]];
        votes[label] += g->targets[e] != v;
        if (votes[label] > votes[best] || (votes[label] == votes[best] && label < best))
            best = label;
    }
    for (uint32_t e = g->starts[v]; within(c, g, v, e); e++)
        votes[labels[g->targets[e]]] = 0;
    votes[labels[v]] = 0;
    return best;
}

bool gproc__label_propagation(struct gctx *c, struct gprocedure_call *call)
{
    struct csr g = {0};
    struct gvalue rounds = gv_int(10);
    const struct goption own[2] = {{"maxIterations", GV_INT, &rounds}};
    if (!csr_by_options(c, call, own, GDIRECTION_BOTH, &g) ||
        !gproc__expect_range(c, "maxIterations", rounds, 1, INT64_MAX))
        return false;
    uint32_t *labels = own_groups(c, &g), *next = own_groups(c, &g),
             *votes = garray_zeroed(c, NULL, g.count, sizeof *votes);
    if (labels == NULL || next == NULL || votes == NULL) return false;
    for (bool changed = true; changed && rounds.i > 0; rounds.i--) {
        changed = false;
        for (uint32_t v = 0; below(c, v, g.count); v++) {
            next[v] = commonest(c, &g, v, labels, votes);
            changed |= next[v] != labels[v];
        }
        uint32_t *old = labels;
        labels = next;
        next = old;
    }
    return yield_groups(c, call, &g, labels);
}
