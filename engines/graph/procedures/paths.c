/* engines/graph/procedures/paths.c: path searches from one node. They read the store directly, so
 * their cost depends only on the part of the graph that they reach. */
#include "engines/graph/procedures/procedures_priv.h"

#include <math.h>

bool gproc__bfs(struct gctx *c, struct gprocedure_call *call)
{
    struct gvalue source = call->args[0], levels = gproc__arg(call, 1);
    struct gidset types = {0}, seen = {0};
    if (source.type == GV_NULL) return true;
    if (levels.type == GV_NULL) levels = gv_int(0);
    if (!gproc__expect(c, "the start", source, GV_NODE) ||
        !gproc__expect(c, "the depth", levels, GV_INT) ||
        !gfollow_names(c, GRAPH_TYPES, gproc__arg(call, 2), &types) ||
        gidset_add(c, &seen, source.id) == NULL)
        return false;
    for (uint32_t at = 0, level = 0; at < seen.count && (levels.i <= 0 || level < levels.i);
         level++)
        if (!gfollow_level(c, &types, GDIRECTION_OUT, &seen, &at)) return false;
    uint32_t count = seen.count - 1;
    struct gvalue *items = garray_zeroed(c, NULL, count, 2 * sizeof *items);
    if (items == NULL) return false;
    for (size_t i = 0; i < count; i++) {
        if (!gctx_work(c, 1)) return false;
        items[i] = gv_node(seen.items[i + 1].id);
        items[count + i] = gv_edge(seen.items[i + 1].edge);
    }
    return count == 0 || call->yield(call, (struct gvalue[]){gv_list(items, count),
                                                             gv_list(items + count, count)});
}

/* ---- The best simple paths, ordered by weight, then cost, then length */

/* A path, represented by its last step, which links to the previous ones. */
struct step {
    const struct step *previous;
    uint32_t node, edge, length;
    double weight, cost;
};
struct step_list {
    const struct step *step;
    const struct step_list *next;
};
struct search {
    struct gctx *c;
    struct gprocedure_call *call;
    struct step start, end;
    struct gidset types;
    enum gdirection direction;
    uint32_t target, weight_key, cost_key;
    /* If `wanted` is 0, all paths of the least weight are wanted. */
    int64_t length_max, wanted, yielded;
    double cost_max, least_weight;
    /* The nodes within `radius` of the target, each with its best path to the target. Empty until
     * computing it pays off (add_branch()). */
    struct gidset near_target;
    double radius;
    /* The number of nodes settled by the first bidirectional search, and by all of them. */
    uint64_t first_settled, all_settled;
};

static uint32_t key_named(struct gctx *c, struct gvalue name)
{
    return name.type == GV_NULL ? GRAPH_NONE : graph_name_find(c->txn, GRAPH_KEYS, gv_bytes(name));
}

static bool read_search(struct gctx *c, struct gprocedure_call *call, bool has_target,
                        struct search *s)
{
    static const char *const directions[] = {"outgoing", "incoming", "both"};
    struct gvalue source = gv_null(), target = source, types = source, weight = source,
                  cost = source;
    struct gvalue direction = gv_string(bytes_of(directions[0])), length = gv_int(INT64_MAX),
                  cost_max = gv_float(HUGE_VAL), wanted = gv_int(1);
    const struct goption options[] = {{"sourceNode", GV_NODE, &source},
                                      {"relTypes", GV_LIST, &types},
                                      {"relDirection", GV_STRING, &direction},
                                      {"maxLen", GV_INT, &length},
                                      {"weightProp", GV_STRING, &weight},
                                      {"costProp", GV_STRING, &cost},
                                      {"maxCost", GV_FLOAT, &cost_max},
                                      {"pathCount", GV_INT, &wanted},
                                      {has_target ? "targetNode" : NULL, GV_NODE, &target},
                                      {0}};
    if (!gproc__options(c, call->args[0], options) ||
        !gproc__expect(c, "sourceNode", source, GV_NODE) ||
        (has_target && !gproc__expect(c, "targetNode", target, GV_NODE)) ||
        !gproc__expect_range(c, "pathCount", wanted, 0, INT64_MAX))
        return false;
    *s = (struct search){.c = c,
                         .call = call,
                         .start.node = source.id,
                         .end.node = target.id,
                         .target = target.id,
                         .weight_key = key_named(c, weight),
                         .cost_key = key_named(c, cost),
                         .length_max = length.i,
                         .wanted = wanted.i,
                         .cost_max = gv_double(cost_max)};
    while (!bytes_is(gv_bytes(direction), directions[s->direction]))
        if (s->direction++ == GDIRECTION_BOTH)
            return gctx_fail(
                c, "ArgumentError: relDirection must be 'outgoing', 'incoming' or 'both'");
    return gfollow_names(c, GRAPH_TYPES, types, &s->types);
}

/* Returns an edge's weight or cost from the property `key`, or 1 if that is not a number. */
static double amount(struct gctx *c, uint32_t edge, uint32_t key)
{
    struct gvalue v = gv_null();
    if (key == GRAPH_NONE || !gctx_work(c, 4) || !graph_property(c, gv_edge(edge), key, &v) ||
        !gv_is_number(v))
        return 1;
    if (!(gv_double(v) >= 0))
        gctx_fail(c, "ArgumentError: weights and costs must not be negative, but edge %u has %g",
                  edge, gv_double(v));
    return gv_double(v);
}

static struct step step_along(const struct search *s, const struct step *from, struct graph_hop hop)
{
    return (struct step){from,
                         hop.node,
                         hop.edge,
                         from->length + 1,
                         from->weight + amount(s->c, hop.edge, s->weight_key),
                         from->cost + amount(s->c, hop.edge, s->cost_key)};
}

/* Returns a lower bound on the weight of any path from this node to the target. */
static double weight_left(const struct search *s, uint32_t node)
{
    const struct gid *near = gidset_find(&s->near_target, node);
    return near != NULL ? ((const struct step_list *)near->item)->step->weight : s->radius;
}

/* Queues a copy of the step, unless it exceeds the length or cost limit. */
static bool offer(const struct search *s, struct gqueue *queue, struct step step)
{
    if (step.length > s->length_max || step.cost > s->cost_max) return true;
    struct step *copy = garray_zeroed(s->c, queue->pool, 1, sizeof *copy);
    if (copy == NULL) return false;
    *copy = step;
    return gqueue_push(
        s->c, queue,
        (struct gqueued){step.weight + weight_left(s, step.node), step.cost, step.length, copy});
}

static bool is_wanted(const struct search *s, const struct step *path)
{
    return s->wanted > 0 ? s->yielded < s->wanted
                         : s->yielded == 0 || path->weight <= s->least_weight;
}

static bool yield_path(struct search *s, const struct step *path)
{
    if (s->yielded++ == 0) s->least_weight = path->weight;
    uint32_t len = 2 * path->length + 1, *ids = garray_zeroed(s->c, NULL, len, sizeof *ids);
    if (ids == NULL) return false;
    uint32_t *at = ids + len;
    for (const struct step *step = path; step != NULL; step = step->previous) {
        if (!gctx_work(s->c, 1)) return false;
        *--at = step->node;
        if (step->previous != NULL) *--at = step->edge;
    }
    struct gvalue row[] = {
        {.type = GV_PATH, .len = len, .ids = ids}, gv_float(path->weight), gv_float(path->cost)};
    return s->call->yield(s->call, row);
}

static bool visits(struct gctx *c, const struct step *path, uint32_t node)
{
    while (path != NULL && path->node != node && gctx_work(c, 1))
        path = path->previous;
    return path != NULL;
}

/* Finds paths to any node. Each path that leaves the queue is the next result. */
bool gproc__source_paths(struct gctx *c, struct gprocedure_call *call)
{
    struct search s;
    struct gqueue queue = {0};
    if (!read_search(c, call, false, &s) || !offer(&s, &queue, s.start)) return false;
    for (struct gqueued best; gqueue_pop(c, &queue, &best) && is_wanted(&s, best.item);) {
        const struct step *path = best.item;
        if (path->length > 0 && !yield_path(&s, path)) return false;
        struct gfollow edges = {.types = &s.types, .direction = s.direction, .node = path->node};
        for (struct graph_hop hop; gfollow_next(c, &edges, &hop);)
            if (!visits(c, path, hop.node) && !offer(&s, &queue, step_along(&s, path, hop)))
                return false;
    }
    return !c->failed;
}

/* Returns true if a better path has reached this node without using more of the length and cost
 * limits. */
static bool is_dominated(const struct search *s, const struct gidset *settled,
                         const struct step *path)
{
    const struct gid *node = gidset_find(settled, path->node);
    for (const struct step_list *l = node != NULL ? node->item : NULL;
         l != NULL && gctx_work(s->c, 1); l = l->next)
        if ((s->length_max == INT64_MAX || l->step->length <= path->length) &&
            (isinf(s->cost_max) || l->step->cost <= path->cost))
            return true;
    return false;
}

static bool settle(struct gctx *c, struct gidset *settled, const struct step *path)
{
    struct gid *node = gidset_add(c, settled, path->node);
    struct step_list *l = garray_zeroed(c, settled->pool, 1, sizeof *l);
    if (node == NULL || l == NULL) return false;
    *l = (struct step_list){path, node->item};
    node->item = l;
    return true;
}

/* A subset of paths in Yen's algorithm: those that begin with `prefix` and do not continue with a
 * step in `taken`. `best` is the best of them. */
struct branch {
    const struct step *prefix, *best;
    const struct step_list *taken;
};

static bool is_taken(struct gctx *c, const struct step_list *l, uint32_t edge)
{
    while (l != NULL && l->step->edge != edge && gctx_work(c, 1))
        l = l->next;
    return l != NULL;
}

/* Finds a branch's best path by A*, allocating from the pool of `settled`. With a length or cost
 * limit, a node may be settled several times. It gives up after `most` nodes. */
static const struct step *best_of(const struct search *s, struct branch b, struct gidset *settled,
                                  uint64_t most)
{
    struct gqueue queue = {.pool = settled->pool};
    for (const struct step *step = b.prefix->previous; step != NULL; step = step->previous)
        if (!settle(s->c, settled, step)) return NULL;
    if (!offer(s, &queue, *b.prefix)) return NULL;
    for (struct gqueued best; settled->count < most && gqueue_pop(s->c, &queue, &best);) {
        const struct step *path = best.item;
        if (path->node == s->target) return path;
        if (is_dominated(s, settled, path)) continue;
        if (!settle(s->c, settled, path)) return NULL;
        struct gfollow edges = {.types = &s->types, .direction = s->direction, .node = path->node};
        for (struct graph_hop hop; gfollow_next(s->c, &edges, &hop);) {
            if (path->length == b.prefix->length && is_taken(s->c, b.taken, hop.edge)) continue;
            struct step next = step_along(s, path, hop);
            if (!is_dominated(s, settled, &next) && !offer(s, &queue, next)) return NULL;
        }
    }
    return NULL;
}

static enum gdirection reversed(enum gdirection d)
{
    return d == GDIRECTION_BOTH ? d : d == GDIRECTION_OUT ? GDIRECTION_IN : GDIRECTION_OUT;
}

/* ---- The best path of a branch, by bidirectional Dijkstra, ignoring the length and cost limits */

struct side {
    struct search search;
    struct gqueue queue;
    struct gidset settled;
    struct step reach; /* The last step that was settled. */
};

/* Returns true if the two half paths a and b together are better than `best`. */
static bool is_better(const struct step *a, const struct step *b, const struct step *best)
{
    if (a->weight + b->weight != best->weight) return a->weight + b->weight < best->weight;
    if (a->cost + b->cost != best->cost) return a->cost + b->cost < best->cost;
    return a->length + b->length < best->length;
}

struct meeting {
    struct branch branch;
    struct gidset passed; /* The nodes of the branch's prefix, except its last. */
    struct step sum;      /* The total weight, cost and length. */
    /* The two halves that meet at one node: from the start, and from the target. */
    struct step ends[2];
};

static bool leaves_branch(struct gctx *c, const struct meeting *m, uint32_t from,
                          struct graph_hop hop)
{
    uint32_t fork = m->branch.prefix->node;
    return gidset_find(&m->passed, hop.node) != NULL ||
           ((from == fork || hop.node == fork) && is_taken(c, m->branch.taken, hop.edge));
}

static bool settle_next(struct side sides[2], uint32_t own, const struct step *path,
                        struct meeting *m)
{
    struct side *side = &sides[own];
    const struct search *s = &side->search;
    struct gfollow edges = {.types = &s->types, .direction = s->direction, .node = path->node};
    side->reach = *path;
    if (!settle(s->c, &side->settled, path)) return false;
    for (struct graph_hop hop; gfollow_next(s->c, &edges, &hop);) {
        if (gidset_find(&side->settled, hop.node) != NULL ||
            leaves_branch(s->c, m, path->node, hop))
            continue;
        struct step next = step_along(s, path, hop);
        const struct gid *met = gidset_find(&sides[!own].settled, hop.node);
        const struct step *rest = met != NULL ? ((const struct step_list *)met->item)->step : NULL;
        if (rest != NULL && is_better(&next, rest, &m->sum)) {
            m->sum = (struct step){.weight = next.weight + rest->weight,
                                   .cost = next.cost + rest->cost,
                                   .length = next.length + rest->length};
            m->ends[own] = next;
            m->ends[!own] = *rest;
        }
        if (!offer(s, &side->queue, next)) return false;
    }
    return !s->c->failed;
}

static const struct step *join_ends(const struct search *s, const struct meeting *m,
                                    struct gpool *pool)
{
    struct step *steps = garray_zeroed(s->c, pool, (size_t)m->ends[1].length + 1, sizeof *steps);
    if (steps == NULL) return NULL;
    *steps = m->ends[0];
    for (const struct step *back = &m->ends[1]; back->previous != NULL;
         back = back->previous, steps++)
        steps[1] = step_along(s, steps,
                              (struct graph_hop){.node = back->previous->node, .edge = back->edge});
    return steps;
}

/* Bidirectional Dijkstra. It stops when the two sides' last settled steps together are no better
 * than the best path found, since any undiscovered path is at least that long. */
static const struct step *best_between(struct search *s, struct branch b, struct gpool *pool)
{
    struct side sides[2];
    struct meeting m = {.branch = b,
                        .passed.pool = pool,
                        .sum = {.weight = HUGE_VAL, .cost = HUGE_VAL, .length = UINT32_MAX}};
    for (const struct step *step = b.prefix->previous; step != NULL; step = step->previous)
        if (gidset_add(s->c, &m.passed, step->node) == NULL) return NULL;
    for (uint32_t i = 0; i < 2; i++) {
        sides[i] = (struct side){.search = *s, .queue.pool = pool, .settled.pool = pool};
        sides[i].search.length_max = INT64_MAX;
        sides[i].search.cost_max = HUGE_VAL;
        sides[i].search.near_target = (struct gidset){0};
        sides[i].search.radius = 0;
    }
    sides[1].search.direction = reversed(s->direction);
    if (!settle_next(sides, 0, b.prefix, &m) || !settle_next(sides, 1, &s->end, &m)) return NULL;
    while (is_better(&sides[0].reach, &sides[1].reach, &m.sum)) {
        uint32_t own = sides[1].queue.count < sides[0].queue.count;
        struct gqueued next;
        if (!gqueue_pop(s->c, &sides[own].queue, &next)) break;
        const struct step *path = next.item;
        if (gidset_find(&sides[own].settled, path->node) == NULL &&
            !settle_next(sides, own, path, &m))
            break;
    }
    s->all_settled += (uint64_t)sides[0].settled.count + sides[1].settled.count;
    if (s->first_settled == 0) s->first_settled = s->all_settled;
    return m.sum.length == UINT32_MAX || s->c->failed ? NULL : join_ends(s, &m, pool);
}

/* Copies the steps after the prefix out of a search's pool. */
static const struct step *keep(struct gctx *c, const struct step *path, const struct step *prefix)
{
    uint32_t count = path->length - prefix->length;
    struct step *steps = gctx_alloc(c, count * sizeof *steps);
    for (uint32_t i = 0; steps != NULL && i < count; i++, path = path->previous) {
        if (!gctx_work(c, 1)) return NULL;
        steps[i] = *path;
        steps[i].previous = i + 1 < count ? &steps[i + 1] : prefix;
    }
    return steps;
}

/* Runs one search backward from the target. Its distances guide A*, so that each later branch is
 * searched almost straight toward the target. */
static bool measure_from_target(struct search *s)
{
    struct search back = *s;
    back.direction = reversed(s->direction);
    back.start.node = s->target;
    back.target = s->start.node;
    back.length_max = INT64_MAX;
    back.cost_max = HUGE_VAL;
    const struct step *path =
        best_of(&back, (struct branch){.prefix = &back.start}, &s->near_target, UINT64_MAX);
    if (path != NULL) s->radius = path->weight;
    return !s->c->failed;
}

/* Finds a branch's best path. Bidirectional search visits little of a well-connected graph, and
 * ends at once if the branch is cut off near either end. But long paths have many branches, so once
 * those searches have cost as much as measure_from_target(), A* is tried first. */
static const struct step *search_branch(struct search *s, struct branch b, struct gpool *pool)
{
    if (s->near_target.count == 0 && s->all_settled > graph_node_count(s->c->txn, GRAPH_ANY) &&
        !measure_from_target(s))
        return NULL;
    const struct step *best = NULL;
    if (s->near_target.count > 0) {
        struct gidset settled = {.pool = pool};
        uint64_t most = b.prefix->length + s->first_settled;
        best = best_of(s, b, &settled, most);
        if (best != NULL || settled.count < most) return best;
    }
    best = best_between(s, b, pool);
    if (best == NULL || (best->length <= s->length_max && best->cost <= s->cost_max)) return best;
    struct gidset settled = {.pool = pool};
    best = best_of(s, b, &settled, UINT64_MAX);
    s->all_settled += settled.count;
    return best;
}

static bool add_branch(struct search *s, struct gqueue *branches, struct branch b)
{
    struct gpool pool = {0};
    b.best = search_branch(s, b, &pool);
    if (b.best != NULL) b.best = keep(s->c, b.best, b.prefix);
    gpool_free(s->c, &pool);
    struct branch *copy = b.best != NULL ? gctx_alloc(s->c, sizeof *copy) : NULL;
    if (copy == NULL) return !s->c->failed;
    *copy = b;
    return gqueue_push(s->c, branches,
                       (struct gqueued){b.best->weight, b.best->cost, b.best->length, copy});
}

/* Yen's k-shortest-paths algorithm in Lawler's form. After a branch's best path is yielded, its
 * other paths are partitioned by where they deviate from that one. */
bool gproc__pair_paths(struct gctx *c, struct gprocedure_call *call)
{
    struct search s;
    struct gqueue branches = {0};
    if (!read_search(c, call, true, &s)) return false;
    if (s.start.node == s.target) return true;
    if (!add_branch(&s, &branches, (struct branch){.prefix = &s.start})) return false;
    for (struct gqueued next; gqueue_pop(c, &branches, &next);) {
        const struct branch *b = next.item;
        if (!is_wanted(&s, b->best)) break;
        if (!yield_path(&s, b->best)) return false;

        for (const struct step *step = b->best; step != b->prefix && s.yielded != s.wanted;
             step = step->previous) {
            struct step_list *taken = gctx_alloc(c, sizeof *taken);
            if (taken == NULL) return false;
            *taken = (struct step_list){step, step->previous == b->prefix ? b->taken : NULL};
            if (!add_branch(&s, &branches,
                            (struct branch){.prefix = step->previous, .taken = taken}))
                return false;
        }
    }
    return !c->failed;
}
