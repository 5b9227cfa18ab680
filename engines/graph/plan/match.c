/* engines/graph/plan/match.c: plans the patterns of a MATCH or MERGE, greedily. From the bound
 * variables it follows the relationship that is estimated to give the fewest rows. If there is
 * none, it starts at the cheapest node or indexed relationship. Each condition is tested as soon as
 * its variables are bound. Without the optimizer, patterns run in the order written, and conditions
 * are tested last. */
#include <math.h>

#include "engines/graph/plan/hops.h"
#include "engines/graph/plan/planner_priv.h"

#define PATTERN_NODES_MAX 2000 /* The most nodes in a pattern. Planning takes quadratic time. */
#define HOPS_GUESSED 4         /* The assumed length of a path without an upper bound. */
/* A scan whose conditions keep a smaller share of the nodes counts as selective. */
#define FEW_NODES_SHARE 0.06
/* The cost of a row that is passed on, relative to an entity that is only examined. */
#define ROW_COST 8

/* A relationship of the pattern with its ends. */
struct segment {
    const struct path *path;
    const struct element *left, *edge, *right;
    bool planned;
};

struct matcher {
    struct builder *b;
    struct planner *p;
    struct compiler *cc;
    const struct clause *clause;
    struct conditions conditions;
    ARRAY(struct segment) segments;
    ARRAY(const struct element *) nodes;
    struct slots taken;
    /* Only one row reaches this clause, and its output goes straight to the next clause. */
    bool is_first;
};

static bool is_pending(const struct matcher *m, const struct variable *v)
{
    return m->p->bindings[v->slot].pending;
}

static void bind(struct matcher *m, const struct variable *v)
{
    struct binding *binding = &m->p->bindings[v->slot];
    for (uint32_t i = 0; i < binding->uses.count; i++)
        binding->uses.at[i]->waits--;
    *binding = (struct binding){0};
}

/* ---- conditions */

static void note_uses(struct matcher *m, struct condition *condition, const struct expr *e)
{
    compiler_work(m->cc, 1);
    if (e->kind == EXPR_VARIABLE && is_pending(m, e->variable)) {
        APPEND(m->cc, m->p->bindings[e->variable->slot].uses, condition);
        condition->waits++;
    }
    for (uint32_t i = 0; i < e->args.count; i++)
        note_uses(m, condition, e->args.at[i]);
}

/* v.key = a OR v.key = b is v.key IN [a, b], which an index can answer. */
static struct expr *as_membership(struct matcher *m, struct expr *any)
{
    struct expr *subject = NULL, *list = expr_new(m->cc, EXPR_LIST, any->at, NULL, NULL);
    for (uint32_t i = 0; i < any->args.count; i++) {
        const struct expr *e = any->args.at[i];
        if (e->kind != EXPR_COMPARE || e->op != GV_EQ || e->args.at[1]->kind > EXPR_PARAMETER)
            return any;
        struct expr *left = e->args.at[0];
        if (left->kind != EXPR_PROPERTY || left->args.at[0]->kind != EXPR_VARIABLE) return any;
        if (subject != NULL && (left->name != subject->name ||
                                !expr_is(left->args.at[0], subject->args.at[0]->variable)))
            return any;
        subject = left;
        expr_add(m->cc, list, e->args.at[1]);
    }
    struct expr *in = expr_new(m->cc, EXPR_OPERATE, any->at, subject, list);
    in->op = GV_IN;
    return in;
}

static void require(struct matcher *m, struct expr *e)
{
    if (e == NULL) return;
    if (e->kind == EXPR_AND) {
        for (uint32_t i = 0; i < e->args.count; i++)
            require(m, e->args.at[i]);
        return;
    }
    struct condition *condition = NEW(m->cc, struct condition);
    condition->expr = e->kind == EXPR_OR && !m->p->plan->no_optimizer ? as_membership(m, e) : e;
    note_uses(m, condition, condition->expr);
    APPEND(m->cc, m->conditions, condition);
}

static struct expr *about(struct matcher *m, enum expr_kind kind, struct variable *v,
                          struct name *name)
{
    struct expr *e = expr_new(m->cc, kind, m->clause->at, expr_of_variable(m->cc, v), NULL);
    e->name = name;
    return e;
}

static struct expr *equality(struct matcher *m, struct expr *a, struct expr *b)
{
    struct expr *e = expr_new(m->cc, EXPR_COMPARE, m->clause->at, a, b);
    e->op = GV_EQ;
    e->random = b->random;
    return e;
}

/* Builds `all(hop IN relationships WHERE test)`. */
static struct expr *for_all_hops(struct matcher *m, const struct element *edge, struct expr *test)
{
    struct expr *e = expr_new(m->cc, EXPR_ITERATE, edge->at, expr_of_variable(m->cc, edge->hop),
                              expr_of_variable(m->cc, edge->variable));
    e->op = EACH_ALL;
    expr_add(m->cc, e, test);
    return e;
}

static void require_labels(struct matcher *m, const struct element *node)
{
    if (node->labels.count == 0) return;
    struct expr *tests =
        expr_new(m->cc, node->any_label ? EXPR_OR : EXPR_AND, node->at, NULL, NULL);
    for (uint32_t i = 0; i < node->labels.count; i++)
        expr_add(m->cc, tests, about(m, EXPR_HAS_LABEL, node->variable, node->labels.at[i]));
    require(m, tests);
}

static void require_properties(struct matcher *m, const struct element *e)
{
    for (uint32_t i = 0; e->properties != NULL && i < e->properties->keys.count; i++) {
        struct expr *property = about(m, EXPR_PROPERTY, e->variable_length ? e->hop : e->variable,
                                      e->properties->keys.at[i]);
        struct expr *test = equality(m, property, e->properties->args.at[i]);
        require(m, e->variable_length ? for_all_hops(m, e, test) : test);
    }
    if (e->given != NULL)
        require(m, equality(m, expr_of_variable(m->cc, e->variable),
                            expr_of_variable(m->cc, e->given)));
    require(m, e->where);
}

static void place_paths(struct matcher *m)
{
    compiler_work(m->cc, m->nodes.count);
    for (uint32_t i = 0, first = 0; i < m->clause->paths.count; i++) {
        const struct path *path = m->clause->paths.at[i];
        bool ready = path->variable != NULL && is_pending(m, path->variable) &&
                     !is_pending(m, path->elements.at[0]->variable);
        for (uint32_t j = 0; j < path->elements.count / 2; j++)
            ready &= m->segments.at[first++].planned;
        if (!ready) continue;
        plan__append(m->b, &op_path, m->clause)->path = path;
        bind(m, path->variable);
    }
}

static void place_conditions(struct matcher *m, bool last)
{
    struct exprs ready = {0};
    compiler_work(m->cc, m->conditions.count);
    for (uint32_t i = 0; i < m->conditions.count; i++) {
        struct condition *c = m->conditions.at[i];
        if (c->placed || (!last && (c->waits > 0 || c->expr->random || m->p->plan->no_optimizer)))
            continue;
        c->placed = true;
        APPEND(m->cc, ready, c->expr);
    }
    if (ready.count > 0) plan__append(m->b, &op_filter, m->clause)->conditions = ready;
}

/* ---- traversals */

/* Moves all(…) and none(…) conditions on a path into the traversal, which tests them at every hop.
 * That prunes the search, and makes a shortest path the shortest one that satisfies them. */
static void add_hop_tests(struct matcher *m, const struct segment *s, struct traversal *t)
{
    if (m->p->plan->no_optimizer && s->path->shortest == SHORTEST_NO) return;
    for (uint32_t i = 0; i < m->conditions.count; i++) {
        const struct expr *e = m->conditions.at[i]->expr;
        if (e->kind != EXPR_ITERATE || (e->op != EACH_ALL && e->op != EACH_NONE)) continue;
        const struct expr *list = e->args.at[ITERATE_LIST], *test = e->args.at[ITERATE_WHERE];
        bool of_node = expr_calls(list, "nodes"), own = expr_is(list, s->edge->variable);
        bool of_path = (of_node || expr_calls(list, "relationships")) &&
                       expr_is(list->args.at[0], s->path->variable);
        if (!(own || of_path) || !plan__is_ready(m->p, test)) continue;
        APPEND(m->cc, t->tests,
               ((struct hop_test){e->args.at[ITERATE_ITEM]->variable->slot, test, of_node,
                                  e->op == EACH_ALL}));
        m->conditions.at[i]->placed |= own;
    }
}

/* Returns true if duplicate rows from this clause cannot change the query's result. */
static bool ignores_duplicates(const struct matcher *m)
{
    const struct clause *next = m->clause->next;
    if (m->clause->where != NULL && m->clause->where->random) return false;
    if (next == NULL) return m->b->only_exists;
    for (uint32_t i = 0; i < next->aggregates.count; i++) {
        const struct expr *e = next->aggregates.at[i];
        if (!e->distinct && e->op != AGG_MIN && e->op != AGG_MAX) return false;
    }
    for (uint32_t i = 0; i < next->items.count; i++)
        if (next->items.at[i].expr == NULL || next->items.at[i].expr->random) return false;
    return next->distinct || next->aggregates.count > 0;
}

static const struct op_type *choose_traversal(struct matcher *m, const struct segment *s,
                                              struct traversal *t)
{
    const struct variable *v = s->edge->variable;
    if (!is_pending(m, v)) return &op_edge_ends;
    t->prefetches =
        !t->to_bound && (t->to->inspected || m->p->bindings[t->to->slot].uses.count > 0);
    if (!s->edge->variable_length) return t->to_bound ? &op_expand_into : &op_traverse;
    add_hop_tests(m, s, t);
    t->all_shortest = s->path->shortest == SHORTEST_ALL;
    t->needs_list = v->last_use > 0 || m->segments.count > 1 || s->path->shortest != SHORTEST_NO;
    struct conditions uses = m->p->bindings[v->slot].uses;
    for (uint32_t i = 0; i < uses.count; i++)
        t->needs_list |= !uses.at[i]->placed;
    if (s->path->shortest != SHORTEST_NO) return &op_shortest;
    bool ends_only = !t->needs_list && s->edge->hops_min <= 1 && !m->p->plan->no_optimizer &&
                     ignores_duplicates(m);
    return ends_only ? &op_reachable : &op_trails;
}

static const struct seek *seek_of_target(struct matcher *m, const struct element *node)
{
    if (m->p->plan->no_optimizer || m->p->bindings[node->variable->slot].uses.count == 0)
        return NULL;
    struct access a = plan__access(m->b, node, false);
    if (a.seek.equal == NULL || a.seek.equal->random ||
        (a.type != &op_index_scan && a.type != &op_id_seek))
        return NULL;
    struct seek *seek = NEW(m->cc, struct seek);
    *seek = a.seek;
    return seek;
}

static void plan_segment(struct matcher *m, struct segment *s)
{
    bool backwards = is_pending(m, s->left->variable) && !is_pending(m, s->right->variable);
    struct traversal t = {
        .edge = s->edge,
        .from = (backwards ? s->right : s->left)->variable,
        .to = (backwards ? s->left : s->right)->variable,
        .direction = backwards ? direction_reversed(s->edge->direction) : s->edge->direction,
        .backwards = backwards,
    };
    t.from_bound = !is_pending(m, t.from);
    t.to_bound = !is_pending(m, t.to) || t.to == t.from;
    if (s->path->shortest ==
        SHORTEST_NO) { /* A shortest path does not depend on the rest of the pattern. */
        t.taken = m->taken;
        APPEND(m->cc, m->taken, s->edge->variable->slot);
    }
    const struct op_type *type = choose_traversal(m, s, &t);
    if (type == &op_traverse) t.target = seek_of_target(m, backwards ? s->left : s->right);
    m->is_first = false;
    plan__append(m->b, type, m->clause)->traversal = t;
    bind(m, t.from);
    bind(m, t.to);
    bind(m, s->edge->variable);
    s->planned = true;
}

/* Estimates the number of output rows per input row. */
static double guess_rows(const struct matcher *m, const struct segment *s)
{
    const struct element *e = s->edge;
    if (!is_pending(m, e->variable)) return 0;
    double nodes = plan__count(m->p, false, NULL),
           edges = e->labels.count == 0 ? plan__count(m->p, true, NULL) : 0;
    for (uint32_t i = 0; i < e->labels.count; i++)
        edges += plan__count(m->p, true, e->labels.at[i]);
    double degree = edges / nodes * (e->direction == DIRECTION_BOTH ? 2 : 1);
    if (e->variable_length)
        return pow(1 + degree, e->hops_max < HOPS_GUESSED ? e->hops_max : HOPS_GUESSED);
    const struct variable *to = (is_pending(m, s->left->variable) ? s->left : s->right)->variable;
    return degree * plan__selectivity(m->p, e->variable) *
           (is_pending(m, to) ? plan__selectivity(m->p, to) : 1 / nodes);
}

static bool plan_expansion(struct matcher *m)
{
    struct segment *best = NULL;
    double best_rows = 0;
    for (uint32_t i = 0; i < m->segments.count; i++) {
        struct segment *s = &m->segments.at[i];
        compiler_work(m->cc, 1);
        if (s->planned || s->path->shortest != SHORTEST_NO) continue;
        if (is_pending(m, s->left->variable) && is_pending(m, s->edge->variable) &&
            is_pending(m, s->right->variable))
            continue;
        double rows = m->p->plan->no_optimizer ? 0 : guess_rows(m, s);
        if (best != NULL && rows >= best_rows) continue;
        best = s;
        best_rows = rows;
    }
    if (best != NULL) plan_segment(m, best);
    return best != NULL;
}

static void consider_start(const struct matcher *m, const struct element *e, bool is_edge,
                           struct access *best)
{
    compiler_work(m->cc, 1);
    if (!is_pending(m, e->variable) || e->variable_length ||
        (best->type != NULL && m->p->plan->no_optimizer))
        return;
    struct access a = plan__access(m->b, e, is_edge);
    a.cost += ROW_COST *
              fmin(a.cost, plan__count(m->p, is_edge, NULL) * plan__selectivity(m->p, e->variable));
    plan__keep_cheaper(m->p, best, a);
}

/* Tries to start the match with a scan that already gives the next clause's sort order. A
 * relationship index is used for that only instead of a plain node scan, because a more selective
 * start is likely to be cheaper. */
static bool start_in_order(const struct matcher *m, struct access *best)
{
    if (plan__order(m->p, m->clause->next, best)) return true;
    bool scans = best->type == &op_all_scan || best->type == &op_label_scan;
    if (!scans || plan__selectivity(m->p, best->seek.variable) < FEW_NODES_SHARE) return false;
    for (uint32_t i = 0; i < m->segments.count; i++) {
        const struct element *e = m->segments.at[i].edge;
        if (!is_pending(m, e->variable) || e->variable_length || e->labels.count != 1) continue;
        struct access a = {
            .seek = {.variable = e->variable, .edges = true, .label = e->labels.at[0]}};
        if (!plan__order(m->p, m->clause->next, &a)) continue;
        *best = a;
        return true;
    }
    return false;
}

static bool plan_start(struct matcher *m)
{
    struct access best = {0};
    for (uint32_t i = 0; i < m->nodes.count; i++)
        consider_start(m, m->nodes.at[i], false, &best);
    for (uint32_t i = 0; i < m->segments.count; i++)
        consider_start(m, m->segments.at[i].edge, true, &best);
    if (best.type == NULL) return false;
    if (m->is_first && start_in_order(m, &best)) m->b->presorted = m->clause->next;
    m->is_first = false;
    plan__append(m->b, best.type, m->clause)->seek = best.seek;
    for (size_t i = 0; i < COUNT_OF(best.implied); i++)
        if (best.implied[i] != NULL) best.implied[i]->placed = true;
    bind(m, best.seek.variable);
    return true;
}

/* Shortest paths are planned last, when both ends and all that their tests may read are bound. */
static bool plan_shortest_path(struct matcher *m)
{
    for (uint32_t i = 0; i < m->segments.count; i++) {
        if (m->segments.at[i].planned) continue;
        plan_segment(m, &m->segments.at[i]);
        return true;
    }
    return false;
}

static void add_path(struct matcher *m, const struct path *path)
{
    struct element **e = path->elements.at;
    if (path->variable != NULL) m->p->bindings[path->variable->slot].pending = true;
    for (uint32_t i = 0; i < path->elements.count; i++) {
        bool is_new = e[i]->variable->slot >= m->clause->first_slot;
        m->p->bindings[e[i]->variable->slot].pending = is_new;
        if (i % 2 == 1) {
            APPEND(m->cc, m->segments, ((struct segment){path, e[i - 1], e[i], e[i + 1], false}));
            continue;
        }
        APPEND(m->cc, m->nodes, e[i]);
        if (!is_new) plan__append(m->b, &op_bound_node, m->clause)->seek.variable = e[i]->variable;
    }
}

/* In `x IN list`, a list from an earlier clause is constant while this clause processes one input
 * row. This adds an operator that lets such a list be hashed. */
static void fix_lists(struct matcher *m, const struct expr *e)
{
    compiler_work(m->cc, 1);
    if (e->kind == EXPR_OPERATE && e->op == GV_IN && e->args.at[1]->kind == EXPR_VARIABLE &&
        plan__is_ready(m->p, e->args.at[1]))
        plan__append(m->b, &op_fixed_list, m->clause)->membership = e;
    for (uint32_t i = 0; e->kind >= EXPR_OR && e->kind <= EXPR_NOT && i < e->args.count; i++)
        fix_lists(m, e->args.at[i]);
}

void plan__match(struct builder *b, const struct clause *c)
{
    struct matcher m = {.b = b, .p = b->p, .cc = b->p->cc, .clause = c};
    m.is_first = !b->many && c->kind == CLAUSE_MATCH && !c->optional;
    for (uint32_t i = 0; i < c->paths.count; i++)
        add_path(&m, c->paths.at[i]);
    if (m.nodes.count > PATTERN_NODES_MAX)
        compiler_fail(m.cc, c->at,
                      "The pattern has more than %d nodes: split it into several clauses",
                      PATTERN_NODES_MAX);
    for (uint32_t i = 0; i < m.nodes.count; i++) {
        require_labels(&m, m.nodes.at[i]);
        require_properties(&m, m.nodes.at[i]);
    }
    for (uint32_t i = 0; i < m.segments.count; i++)
        require_properties(&m, m.segments.at[i].edge);
    require(&m, c->where);
    if (c->where != NULL && !b->p->plan->no_optimizer) fix_lists(&m, c->where);
    for (;; b->many = true) {
        place_paths(&m);
        place_conditions(&m, false);
        if (!plan_expansion(&m) && !plan_start(&m) && !plan_shortest_path(&m)) break;
    }
    place_conditions(&m, true);
}
