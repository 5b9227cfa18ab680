/* engines/graph/plan/shortest.c: breadth-first searches: for the nodes within reach, and from both ends for shortest paths. */
#include "engines/graph/plan/hops.h"
#include "engines/graph/plan/rows.h"

struct visit {
    uint32_t depth;
    const struct link *links; /* The edges that lead to this node from the previous level. */
};
struct link {
    uint32_t edge;
    const struct visit *from;
    const struct link *next;
};
/* A breadth-first search. The table lists its nodes in the order found, so it is also the queue. */
struct search {
    struct row_table visited;
    struct row_entry *level; /* The first node of the deepest level, or NULL if that is empty. */
    const struct op *emitter;
    size_t level_count;
    uint32_t depth;
    enum direction direction;
    bool came_back; /* The search has returned to its start node. */
};

static bool search_open(struct run *r, struct search *s, struct gpool *pool, struct gvalue start,
                        enum direction direction)
{
    *s = (struct search){
        .visited = {.pool = pool, .width = 1, .payload_bytes = sizeof(struct visit)},
        .level_count = 1,
        .direction = direction};
    s->level = row_table_add(r, &s->visited, &start);
    return s->level != NULL;
}

static bool follow(struct run *r, const struct traversal *t, struct search *s,
                   struct row_entry *from, struct graph_hop hop)
{
    struct gvalue node = gv_node(hop.node);
    struct row_entry *e = row_table_add(r, &s->visited, &node);
    if (e == NULL) return false;
    struct visit *v = row_payload(&s->visited, e);
    if (s->visited.added) v->depth = s->depth;
    s->came_back |= v->depth == 0;
    if (!t->needs_list || v->depth != s->depth || (v->links != NULL && !t->all_shortest))
        return true;
    struct link *link = gpool_alloc(r->c, s->visited.pool, sizeof *link);
    if (link == NULL) return false;
    *link = (struct link){hop.edge, row_payload(&s->visited, from), v->links};
    v->links = link;
    return true;
}

static bool emit_reached(struct run *r, const struct op *op, struct gvalue node)
{
    struct gvalue *to = &r->row[op->traversal.to->slot];
    if (op->traversal.to_bound && to->id != node.id) return gctx_work(r->c, 1);
    *to = node;
    return run_emit(r, op);
}

/* Finds the next level. If s->emitter is set, it emits each new node at once, so that a LIMIT ends
 * the search. */
static bool deepen(struct run *r, const struct traversal *t, struct search *s)
{
    size_t before = s->visited.count;
    s->depth++;
    for (; s->level_count > 0; s->level_count--, s->level = s->level->next) {
        struct hops h UNINITIALIZED;
        hops_open(&h, s->level->key[0].id, s->direction);
        for (struct graph_hop hop; hops_next(r, t, &h, &hop);) {
            if (!follow(r, t, s, s->level, hop)) return false;
            if (s->emitter != NULL && s->visited.added &&
                !emit_reached(r, s->emitter, gv_node(hop.node)))
                return false;
        }
        if (r->c->failed) return false;
    }
    s->level_count = s->visited.count - before;
    return true;
}

/* Returns the length of a trail that leaves the start by one relationship and returns without it:
 * the shortest such trail or, with `any`, the first found. Returns 0 if there is none. */
static uint32_t cycle_length(struct run *r, const struct traversal *t, bool any)
{
    uint32_t slot = t->edge->variable->slot, found = 0, most = t->edge->hops_max;
    struct traversal others = *t;
    others.taken = (struct slots){&slot, 1};
    struct gvalue start = r->row[t->from->slot];
    struct hops h;
    hops_open(&h, start.id, t->direction);
    for (struct graph_hop hop; most > 0 && hops_next(r, t, &h, &hop);) {
        struct gpool pool = {0};
        struct search s;
        bool ok = search_open(r, &s, &pool, gv_node(hop.node), t->direction);
        r->row[slot] = gv_edge(hop.edge);
        while (ok && row_table_find(r, &s.visited, &start) == NULL)
            ok = s.level != NULL && s.depth + 1 < most && deepen(r, &others, &s);
        if (ok) found = s.depth + 1;
        if (ok) most = any ? 0 : s.depth;
        pool_release(r->c, &pool);
    }
    return found;
}

/* Emits each reachable end node once, for queries that do not care how many trails lead there.
 * hops_min is 0 or 1. */
static bool reachable(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    struct gvalue start = r->row[t->from->slot];
    struct gpool pool = {0};
    struct search s;
    bool ok = search_open(r, &s, &pool, start, t->direction) &&
              (t->edge->hops_min > 0 || emit_reached(r, op, start));
    s.emitter = op;
    while (ok && s.level != NULL && s.depth < t->edge->hops_max)
        ok = deepen(r, t, &s);
    pool_release(r->c, &pool);
    if (ok && t->edge->hops_min > 0 && s.came_back &&
        (t->direction != DIRECTION_BOTH || cycle_length(r, t, true) > 0))
        return emit_reached(r, op, start);
    return ok && !r->c->failed;
}
const struct op_type op_reachable = {"Breadth First Traverse", .run = reachable,
                                     .shows = SHOWS_TRAVERSAL};

/* Emits all shortest paths through a node that both searches have reached. `chosen` holds the links
 * from that node to the start, then those from it to the end. All combinations are enumerated like
 * the digits of an odometer. */
static bool emit_paths(struct run *r, const struct op *op, const struct visit *near,
                       const struct visit *far)
{
    const struct traversal *t = &op->traversal;
    uint32_t length = near->depth + far->depth;
    const struct link **chosen = gctx_alloc(r->c, length * sizeof *chosen);
    for (uint32_t fixed = 0;;) {
        struct run_mark mark = run_mark(r);
        struct gvalue *edges = gctx_alloc(r->c, length * sizeof *edges);
        if (chosen == NULL || edges == NULL || !gctx_work(r->c, length)) return false;
        for (uint32_t i = 0; i < length; i++) {
            if (i >= fixed)
                chosen[i] = (i == near->depth ? far : i == 0 ? near : chosen[i - 1]->from)->links;
            edges[i < near->depth ? near->depth - 1 - i : i] = gv_edge(chosen[i]->edge);
        }
        r->row[t->edge->variable->slot] = gv_list(edges, length);
        if (!run_next(r, op)) return false;
        run_rewind(r, mark);
        for (fixed = length; fixed > 0 && chosen[fixed - 1]->next == NULL;)
            fixed--;
        if (fixed == 0) return true;
        chosen[fixed - 1] = chosen[fixed - 1]->next;
    }
}

static bool meet(struct run *r, const struct op *op, struct search ends[2])
{
    const struct traversal *t = &op->traversal;
    for (int side = 0;;) {
        bool met = false;
        for (struct row_entry *e = ends[side].level; e != NULL && (!met || t->all_shortest);
             e = e->next) {
            struct row_entry *other = row_table_find(r, &ends[!side].visited, e->key);
            if (!gctx_work(r->c, 1)) return false;
            if (other == NULL) continue;
            met = true;
            if (!emit_paths(r, op, row_payload(&ends[0].visited, side == 0 ? e : other),
                            row_payload(&ends[1].visited, side == 0 ? other : e)))
                return false;
        }
        if (met || ends[side].level == NULL || ends[0].depth + ends[1].depth >= t->edge->hops_max)
            return true;
        side = ends[1].level_count < ends[0].level_count;
        if (!deepen(r, t, &ends[side])) return false;
    }
}

/* Finds all shortest paths from a node to itself, by listing its trails of the shortest cycle
 * length. */
static bool shortest_cycles(struct run *r, const struct op *op)
{
    struct op trails = *op;
    struct element edge = *op->traversal.edge;
    edge.hops_min = edge.hops_max = cycle_length(r, &op->traversal, false);
    trails.traversal.edge = &edge;
    return !r->c->failed && (edge.hops_min == 0 || op_trails.run(r, &trails));
}

static bool shortest(struct run *r, const struct op *op)
{
    const struct traversal *t = &op->traversal;
    if (t->edge->hops_min > 0 && r->row[t->from->slot].id == r->row[t->to->slot].id)
        return !t->all_shortest || shortest_cycles(r, op);
    struct gpool pool = {0};
    struct search ends[2];
    bool ok =
        search_open(r, &ends[0], &pool, r->row[t->from->slot], t->direction) &&
        search_open(r, &ends[1], &pool, r->row[t->to->slot], direction_reversed(t->direction)) &&
        meet(r, op, ends);
    pool_release(r->c, &pool);
    return ok;
}
const struct op_type op_shortest = {"Shortest Path", .run = shortest, .shows = SHOWS_TRAVERSAL};
