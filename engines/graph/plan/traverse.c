/* engines/graph/plan/traverse.c: operators that follow relationships: one, or every trail of them (a walk that uses no
 * relationship twice). */
#include "engines/graph/plan/hops.h"
#include "engines/graph/plan/rows.h"
#include "engines/graph/store/valid.h"

static bool refill(struct run *r, const struct traversal *t, struct hops *h)
{
    struct names types = t->edge->labels;
    for (h->next = h->count = 0; h->count == 0;) {
        if (h->list >= 2 * (types.count > 0 ? types.count : 1)) return false;
        bool incoming = h->list % 2 == 1;
        if (h->direction & (incoming ? DIRECTION_IN : DIRECTION_OUT)) {
            uint32_t type = types.count > 0 ? run_name(r, types.at[h->list / 2]) : GRAPH_ANY;
            h->count = graph_scan_hops(r->c->txn, h->node, incoming, type, &h->cursor, h->batch,
                                       HOPS_BATCH);
            if (t->prefetches) graph_prefetch(r->c->txn, h->batch, h->count);
            h->skips_loops = incoming && h->direction == DIRECTION_BOTH;
            if (!gctx_work(r->c, 4 + (size_t)h->count)) return false;
        }
        if (h->count == HOPS_BATCH) break;
        h->list++;
        h->cursor = 0;
    }
    return true;
}

static inline bool is_taken(struct run *r, const struct traversal *t, uint32_t edge)
{
    for (uint32_t i = 0; i < t->taken.count; i++) {
        const struct gvalue *v = &r->row[t->taken.at[i]];
        if (v->type == GV_EDGE && v->id == edge) return true;
        if (v->type != GV_LIST) continue;
        if (!gctx_work(r->c, v->len / 8)) return true;
        for (uint32_t j = 0; j < v->len; j++)
            if (v->items[j].id == edge) return true;
    }
    return false;
}

static bool passes_tests(struct run *r, const struct traversal *t, struct graph_hop hop)
{
    for (uint32_t i = 0; i < t->tests.count; i++) {
        const struct hop_test *test = &t->tests.at[i];
        r->row[test->slot] = test->of_node ? gv_node(hop.node) : gv_edge(hop.edge);
        if (eval_truth(r, test->expr) != (test->wanted ? TRUTH_TRUE : TRUTH_FALSE)) return false;
    }
    return true;
}

bool hops_next(struct run *r, const struct traversal *t, struct hops *h, struct graph_hop *out)
{
    while (!r->c->failed && (h->next < h->count || refill(r, t, h))) {
        *out = h->batch[h->next++];
        if (h->skips_loops && out->node == h->node) continue;
        if (!graph_shows(r->c, gv_edge(out->edge))) continue;
        if (!is_taken(r, t, out->edge) && passes_tests(r, t, *out)) return true;
    }
    return false;
}

static bool expand_into(struct run *r, const struct op *op);

/* Follows one relationship. From a node with many relationships, it instead starts at the few nodes
 * that an index finds for the other end, which is faster. */
static bool traverse(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    struct gvalue *edge = &r->row[t->edge->variable->slot], *to = &r->row[t->to->slot];
    uint32_t targets[4], count = COUNT_OF(targets);
    struct hops h UNINITIALIZED;
    hops_open(&h, r->row[t->from->slot].id, t->direction);
    bool has_many = t->target != NULL && refill(r, t, &h) && h.count == HOPS_BATCH;
    if (has_many && run_seek_few(r, t->target, targets, &count)) {
        for (uint32_t i = 0; i < count; i++) {
            *to = gv_node(targets[i]);
            if (!expand_into(r, op)) return false;
        }
        return true;
    }
    for (struct graph_hop hop; hops_next(r, t, &h, &hop);) {
        *edge = gv_edge(hop.edge);
        *to = gv_node(hop.node);
        if (!run_emit(r, op)) return false;
    }
    return !r->c->failed;
}
const struct op_type op_traverse = {"Conditional Traverse", .run = traverse,
                                    .shows = SHOWS_TRAVERSAL};

/* True if `to` has fewer relationships than `from`. Reads both lists alternately until one ends. */
static bool target_has_fewer(struct run *r, const struct traversal *t, uint32_t from, uint32_t to)
{
    struct hops a UNINITIALIZED, b UNINITIALIZED;
    hops_open(&a, from, t->direction);
    hops_open(&b, to, direction_reversed(t->direction));
    while (refill(r, t, &a))
        if (a.count == HOPS_BATCH && !refill(r, t, &b)) return true;
    return false;
}

/* Finds the relationships between two bound nodes. It searches from the node with fewer, so that a
 * MERGE onto a hub stays cheap. */
static bool expand_into(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    uint32_t from = r->row[t->from->slot].id, to = r->row[t->to->slot].id;
    bool turned = target_has_fewer(r, t, from, to);
    struct hops h UNINITIALIZED;
    hops_open(&h, turned ? to : from, turned ? direction_reversed(t->direction) : t->direction);
    for (struct graph_hop hop; hops_next(r, t, &h, &hop);) {
        if (hop.node != (turned ? from : to)) continue;
        r->row[t->edge->variable->slot] = gv_edge(hop.edge);
        if (!run_emit(r, op)) return false;
    }
    return !r->c->failed;
}
const struct op_type op_expand_into = {"Expand Into", .run = expand_into, .shows = SHOWS_TRAVERSAL};

/* Binds the variable to the node. If it is already bound, returns whether it is this node. */
static bool arrive(struct run *r, const struct variable *v, bool bound, uint32_t node)
{
    if (!bound) r->row[v->slot] = gv_node(node);
    return r->row[v->slot].id == node;
}

static bool emit_ends(struct run *r, const struct op *op, uint32_t from, uint32_t to)
{
    const struct traversal *t = &op->traversal;
    return !arrive(r, t->from, t->from_bound, from) || !arrive(r, t->to, t->to_bound, to) ||
           run_emit(r, op);
}

/* Binds the end nodes of a relationship that an earlier clause or an index has found. */
static bool edge_ends(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    struct gvalue v = r->row[t->edge->variable->slot];
    if (v.type != GV_EDGE) return v.type == GV_NULL || run_mismatch(r, "Edge", v);
    if (run_deleted(r, v) || is_taken(r, t, v.id)) return true;
    struct graph_edge e = graph_edge(r->c->txn, v.id);
    bool fits = t->edge->labels.count == 0;
    for (uint32_t i = 0; i < t->edge->labels.count; i++)
        fits |= run_name(r, t->edge->labels.at[i]) == e.type;
    if (!fits) return true;
    if (e.source == e.target) return emit_ends(r, op, e.source, e.target);
    if ((t->direction & DIRECTION_OUT) && !emit_ends(r, op, e.source, e.target)) return false;
    return !(t->direction & DIRECTION_IN) || emit_ends(r, op, e.target, e.source);
}
const struct op_type op_edge_ends = {"Edge Ends", .run = edge_ends, .shows = SHOWS_TRAVERSAL};

/* One step of a depth-first search. The steps also form a hash table of the relationships in use.
 * Its chains run from later steps to earlier ones, so the step removed by backtracking is always
 * first in its chain. */
struct step {
    struct step *back, *ahead, *same_bucket;
    uint32_t edge; /* The relationship that led here. */
    struct hops hops;
};
struct trail {
    struct gpool pool;
    struct step start, *end, **buckets;
    uint32_t length, capacity;
};

static struct step **bucket_of(const struct trail *trail, uint32_t edge)
{
    return &trail->buckets[(uint64_t)(edge * 0x9e3779b1u) * trail->capacity >> 32];
}

static bool trail_has(const struct trail *trail, uint32_t edge)
{
    const struct step *s = trail->length > 0 ? *bucket_of(trail, edge) : NULL;
    while (s != NULL && s->edge != edge)
        s = s->same_bucket;
    return s != NULL;
}

static void index_step(struct trail *trail, struct step *s)
{
    struct step **bucket = bucket_of(trail, s->edge);
    s->same_bucket = *bucket;
    *bucket = s;
}

static bool advance(struct run *r, struct trail *trail, struct graph_hop hop)
{
    if (trail->length == trail->capacity) {
        trail->capacity = 16 + trail->capacity * 2;
        trail->buckets = gpool_zeroed(r->c, &trail->pool, trail->capacity * sizeof *trail->buckets);
        if (trail->buckets == NULL) return false;
        for (struct step *s = &trail->start; s != trail->end; s = s->ahead) {
            if (!gctx_work(r->c, 2)) return false;
            index_step(trail, s->ahead);
        }
    }
    if (trail->end->ahead == NULL)
        trail->end->ahead = gpool_zeroed(r->c, &trail->pool, sizeof(struct step));
    struct step *s = trail->end->ahead;
    if (s == NULL) return false;
    s->back = trail->end;
    s->edge = hop.edge;
    hops_open(&s->hops, hop.node, trail->start.hops.direction);
    index_step(trail, s);
    trail->end = s;
    trail->length++;
    return true;
}

static bool emit_trail(struct run *r, const struct op *op, const struct trail *trail)
{
    const struct traversal *t = &op->traversal;
    if (trail->length < t->edge->hops_min || !arrive(r, t->to, t->to_bound, trail->end->hops.node))
        return true;
    struct run_mark mark = run_mark(r);
    if (t->needs_list) {
        struct gvalue *edges = gctx_alloc(r->c, trail->length * sizeof *edges);
        if (edges == NULL || !gctx_work(r->c, trail->length)) return false;
        const struct step *s = trail->end;
        for (uint32_t i = 0; i < trail->length; i++, s = s->back)
            edges[t->backwards ? i : trail->length - 1 - i] = gv_edge(s->edge);
        r->row[t->edge->variable->slot] = gv_list(edges, trail->length);
    }
    bool ok = run_next(r, op);
    run_rewind(r, mark);
    return ok;
}

static bool trails(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    struct trail trail = {.end = &trail.start};
    hops_open(&trail.start.hops, r->row[t->from->slot].id, t->direction);
    bool ok = emit_trail(r, op, &trail);
    while (ok && !r->c->failed) {
        struct graph_hop hop;
        if (trail.length < t->edge->hops_max && hops_next(r, t, &trail.end->hops, &hop)) {
            ok = trail_has(&trail, hop.edge) ||
                 (advance(r, &trail, hop) && emit_trail(r, op, &trail));
            continue;
        }
        if (trail.length-- == 0) break;
        *bucket_of(&trail, trail.end->edge) = trail.end->same_bucket;
        trail.end = trail.end->back;
        ok = gctx_work(r->c, 1);
    }
    pool_release(r->c, &trail.pool);
    return ok && !r->c->failed;
}
const struct op_type op_trails = {"Conditional Variable Length Traverse", .run = trails,
                                  .shows = SHOWS_TRAVERSAL};

static struct gvalue edges_of(const struct run *r, const struct element *e)
{
    const struct gvalue *v = &r->row[e->variable->slot];
    return e->variable_length ? *v : gv_list(v, 1);
}

bool run_bind_path(struct run *r, const struct path *path)
{
    if (path->variable == NULL) return true;
    size_t room = 1;
    for (uint32_t i = 1; i < path->elements.count; i += 2)
        room += 2 * (size_t)edges_of(r, path->elements.at[i]).len;
    uint32_t *ids = gctx_alloc(r->c, room * sizeof *ids), count = 1;
    if (ids == NULL) return false;
    ids[0] = r->row[path->elements.at[0]->variable->slot].id;
    for (uint32_t i = 1; i < path->elements.count; i += 2) {
        struct gvalue edges = edges_of(r, path->elements.at[i]);
        for (uint32_t j = 0; j < edges.len; j++, count += 2) {
            if (!gctx_work(r->c, 1)) return false;
            struct graph_edge e = graph_edge(r->c->txn, edges.items[j].id);
            ids[count] = edges.items[j].id;
            ids[count + 1] = e.source == ids[count - 1] ? e.target : e.source;
        }
    }
    r->row[path->variable->slot] = (struct gvalue){.type = GV_PATH, .len = count, .ids = ids};
    return true;
}

static bool bind_path(struct run *r, const struct op *op)
{
    return run_bind_path(r, op->path) && run_next(r, op);
}
const struct op_type op_path = {.run = bind_path};
