/* engines/graph/plan/access.c: the access paths for finding a node or relationship, and their
 * estimated costs. The counts of labels and types come from the graph. The selectivities of
 * conditions are the customary fixed guesses. */
#include <math.h>

#include "engines/graph/plan/planner_priv.h"

#define SHARE_EQUAL 0.02
#define SHARE_OTHER 0.3
#define ROWS_AMONG 10
#define SAMPLE_NODES 64

double plan__count(const struct planner *p, bool edges, const struct name *name)
{
    uint32_t id = name != NULL ? p->plan->name_ids[name->index] : GRAPH_ANY;
    /* Add 1, because the statement may create entities, and ratios of counts must stay finite. */
    return 1 + (double)(edges ? graph_edge_count : graph_node_count)(p->cc->c->txn, id);
}

bool plan__is_ready(const struct planner *p, const struct expr *e)
{
    compiler_work(p->cc, 1);
    if (e->kind == EXPR_VARIABLE) return !p->bindings[e->variable->slot].pending;
    for (uint32_t i = 0; i < e->args.count; i++)
        if (!plan__is_ready(p, e->args.at[i])) return false;
    return !e->random;
}

static bool is_label_of(const struct expr *e, const struct variable *v)
{
    return e->kind == EXPR_HAS_LABEL && expr_is(e->args.at[0], v);
}

double plan__selectivity(const struct planner *p, const struct variable *v)
{
    struct conditions uses = p->bindings[v->slot].uses;
    double share = 1;
    compiler_work(p->cc, uses.count);
    for (uint32_t i = 0; i < uses.count; i++) {
        const struct expr *e = uses.at[i]->expr;
        if (uses.at[i]->waits != 1) continue;
        if (is_label_of(e, v))
            share *= plan__count(p, false, e->name) / plan__count(p, false, NULL);
        else
            share *= e->kind == EXPR_COMPARE && e->op == GV_EQ ? SHARE_EQUAL : SHARE_OTHER;
    }
    return share;
}

/* If `e` compares v.key or id(v) with an already computable value, stores the key and that bound in
 * `s`. */
static bool read_bound(const struct planner *p, const struct expr *e, struct seek *s)
{
    bool compares = e->kind == EXPR_COMPARE && e->op != GV_NE;
    if (!compares && !(e->kind == EXPR_OPERATE && (e->op == GV_IN || e->op == GV_STARTS_WITH)))
        return false;
    for (int side = 0; side <= compares; side++) {
        const struct expr *subject = e->args.at[side], *value = e->args.at[!side];
        if (subject->kind != EXPR_PROPERTY && !expr_calls(subject, "id")) continue;
        if (!expr_is(subject->args.at[0], s->variable) || !plan__is_ready(p, value)) continue;
        s->key = subject->kind == EXPR_PROPERTY ? subject->name : NULL;
        if (!compares)
            *(e->op == GV_IN ? &s->among : &s->prefix) = value;
        else if (e->op == GV_EQ)
            s->equal = value;
        else
            *((e->op == GV_GT || e->op == GV_GE) == (side == 0) ? &s->low : &s->high) = value;
        return true;
    }
    return false;
}

static void close_range(const struct planner *p, struct seek *s)
{
    struct conditions uses = p->bindings[s->variable->slot].uses;
    compiler_work(p->cc, uses.count);
    for (uint32_t i = 0; i < uses.count; i++) {
        struct seek other = {.variable = s->variable};
        if (!read_bound(p, uses.at[i]->expr, &other) || other.key != s->key) continue;
        if (s->low == NULL) s->low = other.low;
        if (s->high == NULL) s->high = other.high;
    }
}

static struct graph_index_key index_of(const struct planner *p, const struct seek *s)
{
    const uint32_t *ids = p->plan->name_ids;
    return (struct graph_index_key){s->edges, ids[s->label->index], ids[s->key->index]};
}

static bool has_index(const struct planner *p, const struct seek *s)
{
    if (p->plan->no_indexes || s->label == NULL) return false;
    bool points = s->equal != NULL || s->among != NULL;
    return graph_has_index(p->cc->c->txn, index_of(p, s)) ||
           (points && graph_has_unique(p->cc->c->txn, index_of(p, s)));
}

/* Turns the scan `a` into a seek by the condition `e`. The result's `type` is NULL if that is
 * impossible. A seek always gets a lower cost than the scan, however few entities there are now,
 * since the statement may be about to add millions. */
static struct access seek_by(const struct planner *p, struct access a, const struct expr *e)
{
    struct seek *s = &a.seek;
    a.type = NULL;
    if (!read_bound(p, e, s)) return a;
    double few = s->equal != NULL ? SHARE_EQUAL : SHARE_EQUAL * ROWS_AMONG;
    bool points = s->equal != NULL || s->among != NULL;
    if (s->low != NULL || s->high != NULL) close_range(p, s);
    bool closed = s->prefix != NULL || (s->low != NULL && s->high != NULL);
    double range = a.cost * SHARE_OTHER * (closed ? SHARE_OTHER : 1);
    if (s->key != NULL && has_index(p, s)) {
        a.type = s->edges ? &op_edge_index_scan : &op_index_scan;
        a.cost = points ? few : range;
    } else if (s->key == NULL && s->prefix == NULL && !p->plan->no_optimizer) {
        a.type = !points ? &op_id_range : s->edges ? &op_edge_id_seek : &op_id_seek;
        a.cost = points ? few / 2 : range;
        if (points || s->edges) s->label = NULL;
        if (s->label == NULL) a.implied[0] = NULL;
    }
    return a;
}

/* Makes a seek for each branch of an OR. A branch that is an AND uses its best term. */
static struct access seek_any(const struct planner *p, struct access scan, const struct expr *any)
{
    struct access all = {.type = &op_any_seek, .seek = scan.seek};
    for (uint32_t i = 0; i < any->args.count; i++) {
        struct expr *const *choice = &any->args.at[i];
        struct exprs terms =
            (*choice)->kind == EXPR_AND ? (*choice)->args : (struct exprs){any->args.at + i, 1};
        struct access best = {0};
        for (uint32_t t = 0; t < terms.count; t++) {
            struct access a = seek_by(p, scan, terms.at[t]);
            if (a.type != NULL && (best.type == NULL || a.cost < best.cost)) best = a;
        }
        if (best.type == NULL) return best;
        APPEND(p->cc, all.seek.choices, best.seek);
        all.cost += best.cost;
    }
    all.cost = fmin(all.cost, scan.cost * 0.9);
    return all;
}

/* Like plan__is_ready(), but it allows functions such as rand(). */
static bool can_be_drawn(const struct planner *p, const struct expr *e)
{
    if (!e->random) return plan__is_ready(p, e);
    if (e->kind != EXPR_FUNCTION && e->kind != EXPR_OPERATE) return false;
    for (uint32_t i = 0; i < e->args.count; i++)
        if (!can_be_drawn(p, e->args.at[i])) return false;
    return true;
}

/* `id(v) = toInteger(rand() * n)` is meant to pick one entity at random, so it becomes an id seek
 * that evaluates rand() once, not for each entity. */
static struct access seek_drawn(const struct planner *p, const struct seek *scan,
                                struct condition *condition)
{
    const struct expr *e = condition->expr;
    for (int side = 0; e->kind == EXPR_COMPARE && e->op == GV_EQ && side < 2; side++) {
        const struct expr *subject = e->args.at[side], *value = e->args.at[!side];
        if (expr_calls(subject, "id") && expr_is(subject->args.at[0], scan->variable) &&
            can_be_drawn(p, value))
            return (struct access){
                .type = scan->edges ? &op_edge_id_seek : &op_id_seek,
                .seek = {.variable = scan->variable, .edges = scan->edges, .equal = value},
                .cost = SHARE_EQUAL / 2,
                .implied[1] = condition};
    }
    return (struct access){0};
}

/* Narrows a scan by the condition. The result's `type` is NULL if the condition does not help. */
static struct access narrow(const struct builder *b, struct access scan,
                            struct condition *condition)
{
    const struct planner *p = b->p;
    if (condition->expr->kind == EXPR_OR && !p->plan->no_optimizer)
        return seek_any(p, scan, condition->expr);
    struct access a = seek_by(p, scan, condition->expr);
    if (a.type == NULL && condition->expr->random && !p->plan->no_optimizer)
        return seek_drawn(p, &scan.seek, condition);
    if (a.seek.among != NULL) a.implied[1] = condition;
    if (a.type == NULL && a.seek.key != NULL && a.seek.equal != NULL && !a.seek.edges &&
        b->stable && (b->many || b->repeated) && !p->plan->no_optimizer) {
        a.type = &op_hash_join;
        a.cost *= SHARE_OTHER;
    }
    return a;
}

/* Samples the label's first nodes, and returns how many have a duplicate value of the key. */
static uint32_t sample_repeats(const struct planner *p, const struct seek *s)
{
    struct gctx *c = p->cc->c;
    uint64_t cursor = 0, hashes[SAMPLE_NODES];
    uint32_t nodes[SAMPLE_NODES], repeats = 0;
    uint32_t count =
        graph_scan_nodes(c->txn, p->plan->name_ids[s->label->index], &cursor, nodes, SAMPLE_NODES);
    for (uint32_t i = 0; i < count; i++) {
        struct gvalue v;
        compiler_work(p->cc, 4);
        if (!graph_property(c, gv_node(nodes[i]), p->plan->name_ids[s->key->index], &v))
            compiler_abort(p->cc);
        hashes[i] = gv_hash(c, v);
        uint32_t first = 0;
        while (hashes[first] != hashes[i])
            first++;
        repeats += first < i && v.type != GV_NULL;
    }
    return repeats;
}

void plan__keep_cheaper(const struct planner *p, struct access *best, struct access a)
{
    if (a.type == NULL) return;
    /* The fixed estimates cannot tell a selective index (ids) from an unselective one (countries),
     * so break ties by sampling. */
    bool tied = a.type == &op_index_scan && best->type == a.type && a.cost == best->cost &&
                (a.seek.key != best->seek.key || a.seek.label != best->seek.label);
    if (tied ? sample_repeats(p, &a.seek) < sample_repeats(p, &best->seek)
             : best->type == NULL || a.cost < best->cost)
        *best = a;
}

static void try_label(const struct builder *b, struct seek seek, struct condition *label_test,
                      struct access *best)
{
    struct access scan = {
        .seek = seek, .cost = plan__count(b->p, seek.edges, seek.label), .implied = {label_test}};
    if (!seek.edges) scan.type = seek.label != NULL ? &op_label_scan : &op_all_scan;
    plan__keep_cheaper(b->p, best, scan);
    struct conditions uses = b->p->bindings[seek.variable->slot].uses;
    for (uint32_t i = 0; i < uses.count; i++) {
        compiler_work(b->p->cc, 2);
        if (i > 0 && uses.at[i] == uses.at[i - 1])
            continue; /* A condition is listed once per use of the variable; try it only once. */
        plan__keep_cheaper(b->p, best, narrow(b, scan, uses.at[i]));
    }
}

struct access plan__access(const struct builder *b, const struct element *e, bool is_edge)
{
    struct access best = {0};
    struct seek seek = {.variable = e->variable, .edges = is_edge};
    struct conditions uses = b->p->bindings[e->variable->slot].uses;
    for (uint32_t i = 0; !is_edge && i < uses.count; i++) {
        if (!is_label_of(uses.at[i]->expr, e->variable)) continue;
        seek.label = uses.at[i]->expr->name;
        try_label(b, seek, uses.at[i], &best);
    }
    seek.label = is_edge && e->labels.count == 1 ? e->labels.at[0] : NULL;
    if (best.type == NULL) try_label(b, seek, NULL, &best);
    return best;
}

/* Returns the clause's first sort key, resolving a column alias, if it is a property or the id of
 * `v`. Otherwise returns NULL. */
static const struct expr *first_sort_key(const struct clause *c, const struct variable *v)
{
    const struct expr *key = c->order.at[0].expr;
    for (uint32_t i = 0; i < c->items.count; i++)
        if (expr_is(c->order.at[0].expr, c->items.at[i].variable)) key = c->items.at[i].expr;
    if (key->kind != EXPR_PROPERTY && !expr_calls(key, "id")) return NULL;
    const struct expr *subject = key->args.at[0];
    return subject->kind == EXPR_VARIABLE && subject->variable->origin == v->origin ? key : NULL;
}

bool plan__order(const struct planner *p, const struct clause *next, struct access *a)
{
    if (next == NULL || next->order.count == 0 || plan_limit_of(next) == NULL || next->distinct ||
        next->aggregates.count > 0 || p->plan->no_optimizer)
        return false;
    struct seek s = a->seek;
    const struct expr *key = first_sort_key(next, s.variable);
    if (key == NULL) return false;
    s.descending = next->order.at[0].descending;
    if (key->kind != EXPR_PROPERTY) /* Sorting by id: these scans already return ascending ids. */
        return !s.descending &&
               (a->type == &op_all_scan || a->type == &op_label_scan || a->type == &op_id_range);
    s.key = key->name;
    bool is_range = (a->type == &op_index_scan || a->type == &op_edge_index_scan) &&
                    s.key == a->seek.key && (s.low != NULL || s.high != NULL || s.prefix != NULL);
    bool is_whole = a->type == (s.edges ? NULL : &op_label_scan);
    if (!(is_range || is_whole) || !has_index(p, &s)) return false;
    a->type = &op_ordered_scan;
    a->seek = s;
    return true;
}
