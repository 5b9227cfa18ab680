/* GRAPH.NEIGHBORS, DEGREE, VSEARCH and HYBRID: a breadth-first walk from one node, and ranking by cosine similarity. */
#include <math.h>

#include "engines/graph/job.h"

#define DEPTH_MAX 10
#define HITS_MAX 10000
#define HOPS_AT_ONCE 64u

struct visit {
    uint32_t node, edge, distance; /* `edge` is the one by which the node was first reached. */
};
struct walk {
    struct gctx *c;
    uint32_t start, depth, type;
    /* The property with the vectors. GRAPH_ANY selects the first vector of the right length. */
    uint32_t field;
    bool follows[2]; /* Whether to follow outgoing edges, and incoming edges. */
    uint64_t degree; /* The number of edges seen. */
    /* The visited nodes in order, beginning with the start. If NULL, edges are only counted. */
    struct visit *visits;
    /* A hash table with 2 * room slots, each holding 1 + an index into `visits`. */
    uint32_t *places;
    size_t count, room;
};

static struct walk take_start(struct gargs *a)
{
    return (struct walk){.c = a->c,
                         .start = gargs_existing(a, false).id,
                         .depth = 1,
                         .type = GRAPH_ANY,
                         .field = GRAPH_ANY,
                         .follows = {true, true}};
}

static uint32_t take_depth(struct gargs *a)
{
    return (uint32_t)gargs_integer(a, "the depth", 1, DEPTH_MAX);
}

static void take_direction(struct gargs *a, struct walk *w)
{
    struct bytes word = gargs_text(a, "the direction");
    w->follows[0] = bytes_is(word, "OUT") || bytes_is(word, "BOTH");
    w->follows[1] = bytes_is(word, "IN") || bytes_is(word, "BOTH");
    if (!w->follows[0] && !w->follows[1]) gctx_fail(a->c, "ERR the direction is IN, OUT or BOTH");
}

enum options { OF_DEGREE, OF_NEIGHBORS, OF_VECTORS };
static bool take_options(struct gargs *a, struct walk *w, enum options of)
{
    for (;;) {
        if (gargs_take(a, "TYPE"))
            w->type = graph_name_find(a->c->txn, GRAPH_TYPES, gargs_text(a, "the type"));
        else if (gargs_take(a, "DIRECTION"))
            take_direction(a, w);
        else if (of == OF_NEIGHBORS && gargs_take(a, "DEPTH"))
            w->depth = take_depth(a);
        /* Skip the value: the timeout was parsed before the job began. */
        else if (of == OF_NEIGHBORS && gargs_take(a, "TIMEOUT"))
            gargs_text(a, "the timeout");
        else if (of == OF_VECTORS && gargs_take(a, "FIELD"))
            w->field = graph_name_find(a->c->txn, GRAPH_KEYS, gargs_text(a, "the field"));
        else
            return gargs_end(a);
    }
}

/* ---- the walk */

static uint32_t *place_of(const struct walk *w, uint32_t node)
{
    for (size_t at = node * UINT64_C(0x9E3779B97F4A7C15) >> 31;; at++) {
        uint32_t *place = &w->places[at & (2 * w->room - 1)];
        if (*place == 0 || w->visits[*place - 1].node == node) return place;
    }
}

static bool grow(struct walk *w)
{
    const struct visit *old = w->visits;
    w->room = w->room == 0 ? 32 : 2 * w->room;
    w->visits = gctx_alloc(w->c, w->room * sizeof *w->visits);
    w->places = gctx_alloc(w->c, 2 * w->room * sizeof *w->places);
    if (w->visits == NULL || w->places == NULL) return false;
    memset(w->places, 0, 2 * w->room * sizeof *w->places);
    for (uint32_t i = 0; i < w->count; i++) {
        w->visits[i] = old[i];
        *place_of(w, old[i].node) = i + 1;
        if (!gctx_work(w->c, 2)) return false;
    }
    return true;
}

static bool reach(struct walk *w, struct visit v)
{
    if (w->count == w->room && !grow(w)) return false;
    uint32_t *place = place_of(w, v.node);
    if (*place != 0) return true;
    w->visits[w->count++] = v;
    *place = (uint32_t)w->count;
    return true;
}

static bool expand(struct walk *w, uint32_t node, uint32_t distance)
{
    struct graph_hop hops[HOPS_AT_ONCE];
    for (uint32_t incoming = 0; incoming < 2; incoming++) {
        uint64_t cursor = 0;
        for (uint32_t n = HOPS_AT_ONCE; w->follows[incoming] && n == HOPS_AT_ONCE; w->degree += n) {
            n = graph_scan_hops(w->c->txn, node, incoming, w->type, &cursor, hops, HOPS_AT_ONCE);
            for (uint32_t i = 0; w->visits != NULL && i < n; i++)
                if (!reach(w, (struct visit){hops[i].node, hops[i].edge, distance + 1}))
                    return false;
            if (!gctx_work(w->c, 5 + 2 * n)) return false;
        }
    }
    return true;
}

static bool walk_all(struct walk *w)
{
    if (!reach(w, (struct visit){.node = w->start})) return false;
    for (size_t i = 0; i < w->count && w->visits[i].distance < w->depth; i++)
        if (!expand(w, w->visits[i].node, w->visits[i].distance)) return false;
    return true;
}

static bool neighbors(struct gargs *a, struct greply *out)
{
    struct walk w = take_start(a);
    if (!take_options(a, &w, OF_NEIGHBORS) || !walk_all(&w)) return false;
    reply_array(&out->r, 2 * ((int64_t)w.count - 1));
    for (size_t i = 1; i < w.count; i++)
        if (!greply_native(out, gv_edge(w.visits[i].edge)) ||
            !greply_native(out, gv_node(w.visits[i].node)))
            return false;
    return true;
}

static bool degree(struct gargs *a, struct greply *out)
{
    struct walk w = take_start(a);
    if (!take_options(a, &w, OF_DEGREE) || !expand(&w, w.start, 0)) return false;
    reply_i64(&out->r, (int64_t)w.degree);
    return true;
}

/* ---- ranking */

struct hit {
    double score;
    uint32_t node, distance; /* The distance is GRAPH_NONE if the node was not reached. */
};
struct ranking {
    struct gvalue query;
    struct hit *hits; /* The best hit comes first, and equal ones keep their order. */
    uint32_t count, room;
    uint32_t other_length; /* The length of some vector whose dimension differs from the query's. */
    bool compared;
};

static struct ranking take_count(struct gargs *a, uint32_t times)
{
    uint32_t room = (uint32_t)gargs_integer(a, "the number of results", 1, HITS_MAX);
    return (struct ranking){.room = room,
                            .hits = gctx_alloc(a->c, sizeof(struct hit) * room * times)};
}

/* Returns NaN if the node has no such vector. */
static double similarity(const struct walk *w, struct ranking *r, uint32_t node)
{
    struct gctx *c = w->c;
    struct gpool mark = c->scratch;
    double score = (double)NAN;
    for (uint32_t i = 0, key;
         isnan(score) && (key = graph_key_at(c->txn, gv_node(node), i)) != GRAPH_NONE; i++) {
        struct gvalue v;
        if ((w->field != GRAPH_ANY && key != w->field) ||
            !graph_property(c, gv_node(node), key, &v) || v.type != GV_VECTOR)
            continue;
        if (v.len != r->query.len)
            r->other_length = v.len;
        else if (gv_vector_distance(c, v, r->query, true, &v))
            score = 1 - v.f;
    }
    gpool_rewind(c, &c->scratch, mark);
    r->compared |= !isnan(score);
    return score;
}

/* Inserts a hit into the ranking, considering only the hits from index `first` on. */
static bool offer(struct gctx *c, struct ranking *r, uint32_t first, struct hit hit)
{
    uint32_t at = r->count;
    while (at > first && r->hits[at - 1].score < hit.score)
        at--;
    if (!isnan(hit.score) && at < first + r->room) {
        r->count += r->count < first + r->room;
        memmove(&r->hits[at + 1], &r->hits[at], (r->count - at - 1) * sizeof hit);
        r->hits[at] = hit;
    }
    return !c->failed && gctx_work(c, 10 + (r->count - at) / 8);
}

/* Appends the best of the visits from `from` on to the hits so far. */
static bool rank_visits(const struct walk *w, struct ranking *r, size_t from)
{
    for (uint32_t first = r->count; from < w->count; from++) {
        struct visit v = w->visits[from];
        if (!offer(w->c, r, first, (struct hit){similarity(w, r, v.node), v.node, v.distance}))
            return false;
    }
    return true;
}

static bool reply_hits(struct greply *out, const struct ranking *r)
{
    if (!r->compared && r->other_length != 0)
        return gctx_fail(out->c,
                         "ERR the query vector has %u dimensions, those of the nodes have %u",
                         r->query.len, r->other_length);
    reply_array(&out->r, r->count);
    for (const struct hit *hit = r->hits; hit < r->hits + r->count; hit++) {
        reply_map(&out->r, 3);
        reply_bulk_text(&out->r, "id");
        reply_i64(&out->r, hit->node);
        reply_bulk_text(&out->r, "score");
        reply_double(&out->r, hit->score);
        reply_bulk_text(&out->r, "graph_distance");
        if (!greply_cell(out, hit->distance == GRAPH_NONE ? gv_null() : gv_int(hit->distance)))
            return false;
    }
    return true;
}

static bool search_near(struct gargs *a, struct greply *out)
{
    struct walk w = take_start(a);
    w.depth = take_depth(a);
    struct ranking r = take_count(a, 1);
    r.query = gargs_vector(a);
    return take_options(a, &w, OF_VECTORS) && walk_all(&w) && rank_visits(&w, &r, 1) &&
           reply_hits(out, &r);
}

/* A beam search: each step continues from the most similar nodes of the previous step. */
static bool search_beam(struct gargs *a, struct greply *out)
{
    struct walk w = take_start(a);
    w.depth = take_depth(a);
    struct ranking r = take_count(a, w.depth);
    double least = gargs_float(a, "the least similarity");
    r.query = gargs_vector(a);
    if (!take_options(a, &w, OF_VECTORS) || !reach(&w, (struct visit){.node = w.start}) ||
        !expand(&w, w.start, 0))
        return false;
    size_t ranked = 1;
    for (uint32_t step = 1; step <= w.depth; step++) {
        uint32_t beam = r.count;
        if (!rank_visits(&w, &r, ranked)) return false;
        ranked = w.count;
        while (r.count > beam && r.hits[r.count - 1].score < least)
            r.count--;
        for (; step < w.depth && beam < r.count; beam++)
            if (!expand(&w, r.hits[beam].node, step)) return false;
    }
    return reply_hits(out, &r);
}

/* Ranks all nodes by a mix of similarity and closeness to the start. */
static bool rerank(struct gargs *a, struct greply *out)
{
    struct walk w = take_start(a);
    w.depth = take_depth(a);
    double alpha = gargs_float(a, "alpha");
    if (alpha < 0 || alpha > 1) return gctx_fail(a->c, "ERR alpha must be from 0 to 1");
    struct ranking r = take_count(a, 1);
    r.query = gargs_vector(a);
    if (!take_options(a, &w, OF_VECTORS) || !walk_all(&w)) return false;
    uint32_t node;
    for (uint64_t cursor = 0; graph_scan_nodes(a->c->txn, GRAPH_ANY, &cursor, &node, 1) == 1;) {
        uint32_t place = *place_of(&w, node),
                 distance = place != 0 ? w.visits[place - 1].distance : GRAPH_NONE;
        double closeness = place != 0 ? 1.0 / (1 + distance) : 0;
        if (!offer(a->c, &r, 0,
                   (struct hit){alpha * similarity(&w, &r, node) + (1 - alpha) * closeness, node,
                                distance}))
            return false;
    }
    return reply_hits(out, &r);
}

static bool hybrid(struct gargs *a, struct greply *out)
{
    if (gargs_take(a, "FILTER")) return search_near(a, out);
    if (gargs_take(a, "WALK")) return search_beam(a, out);
    if (gargs_take(a, "RERANK")) return rerank(a, out);
    return gctx_fail(a->c, "ERR unknown mode: use FILTER, WALK or RERANK");
}

void graph__run_neighbors(struct exec *x)
{
    struct gjob_request request = {.native = neighbors};
    for (uint32_t i = 3; i + 1 < x->argc; i += 2)
        if (bytes_is(x->argv[i], "TIMEOUT") && !gjob_arg_timeout(x, i + 1, &request)) return;
    gjob_run(x, &request);
}

void graph__run_degree(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = degree});
}

void graph__run_vsearch(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = search_near});
}

void graph__run_hybrid(struct exec *x)
{
    gjob_run(x, &(struct gjob_request){.native = hybrid});
}
