/* engines/graph/cypher/check_projection.c: checks WITH and RETURN. Their ORDER BY and WHERE see the
 * earlier variables as well as the new columns. After grouping or DISTINCT the earlier variables
 * are gone, so expressions that repeat a column are rewritten to read that column. */
#include <stdlib.h>

#include "engines/graph/cypher/checker_priv.h"

static bool same_head(const struct expr *a, const struct expr *b)
{
    if (a->kind != b->kind || a->op != b->op || a->distinct != b->distinct ||
        a->args.count != b->args.count)
        return false;
    if (a->kind == EXPR_LITERAL)
        return a->value.type == b->value.type && gv_order(NULL, a->value, b->value) == 0;
    if (a->kind == EXPR_VARIABLE)
        return a->variable->local && b->variable->local
                   ? a->symbol == b->symbol
                   : a->variable->origin == b->variable->origin;
    if (a->kind == EXPR_PARAMETER) return a->symbol == b->symbol;
    if (a->kind == EXPR_PROPERTY || a->kind == EXPR_HAS_LABEL) return a->name == b->name;
    if (a->kind == EXPR_FUNCTION) return a->function == b->function;
    if (a->kind == EXPR_MAP || a->kind == EXPR_MAP_PROJECTION)
        return a->keys.count == 0 ||
               memcmp(a->keys.at, b->keys.at, a->keys.count * sizeof *a->keys.at) == 0;
    return a->kind != EXPR_SUBQUERY;
}

static bool same_expr(struct checker *k, const struct expr *a, const struct expr *b)
{
    compiler_work(k->cc, 1);
    if (!same_head(a, b)) return false;
    for (uint32_t i = 0; i < a->args.count; i++)
        if (!same_expr(k, a->args.at[i], b->args.at[i])) return false;
    return true;
}

/* Returns the variable of the grouping key or aggregate that `e` repeats, or NULL. In an expression
 * that also has an aggregate, only variables and properties count as keys. */
static struct variable *find_computed(struct checker *k, const struct clause *c,
                                      const struct expr *e, bool beside_aggregate)
{
    for (uint32_t i = 0; e->kind == EXPR_AGGREGATE && i < c->aggregates.count; i++)
        if (same_expr(k, e, c->aggregates.at[i]) || e == c->aggregates.at[i])
            return c->aggregates.at[i]->variable;
    if (beside_aggregate && e->kind != EXPR_VARIABLE && e->kind != EXPR_PROPERTY) return NULL;
    for (uint32_t i = 0; !e->aggregates && i < c->items.count; i++)
        if (same_expr(k, e, c->items.at[i].expr)) return c->items.at[i].variable;
    return NULL;
}

static void read_columns(struct checker *k, const struct clause *c, struct expr **place,
                         bool beside_aggregate)
{
    struct expr *e = *place;
    compiler_work(k->cc, 1);
    if (e->kind == EXPR_VARIABLE &&
        (e->variable->slot >= c->first_slot || e->variable->slot < k->frame->first_slot))
        return;
    struct variable *computed = find_computed(k, c, e, beside_aggregate);
    if (computed != NULL) {
        *place = expr_of_variable(k->cc, computed);
        (*place)->aggregates = e->aggregates;
        return;
    }
    if (e->kind == EXPR_AGGREGATE)
        compiler_fail(k->cc, e->at, "ORDER BY can only use an aggregate that is also a column");
    if (e->kind == EXPR_VARIABLE)
        compiler_fail(
            k->cc, e->at,
            "'%.*s' not defined after grouping or DISTINCT%s: make it a column of its own",
            QUOTED(e->symbol->text),
            c->where_step == 0 ? ", where ORDER BY cannot reference variables not projected" : "");
    for (uint32_t i = 0; i < e->args.count; i++)
        read_columns(k, c, &e->args.at[i], beside_aggregate);
}

/* With `old`, true if `e` reads a variable that this query declared before the clause. Otherwise,
 * true if it reads one of the clause's columns. */
static bool reads_variable(struct checker *k, const struct clause *c, const struct expr *e,
                           bool old)
{
    compiler_work(k->cc, 1);
    if (old && find_computed(k, c, e, false) != NULL) return false;
    if (e->kind == EXPR_VARIABLE)
        return !e->variable->local && e->variable->slot >= k->frame->first_slot &&
               (e->variable->slot < c->first_slot) == old;
    for (uint32_t i = 0; i < e->args.count; i++)
        if (reads_variable(k, c, e->args.at[i], old)) return true;
    return false;
}

/* FalkorDB lets DISTINCT sort by an expression that is not a column. DISTINCT merges many rows into
 * one, so the sort key becomes the min (or, descending, the max) of their values. */
static bool aggregate_key(struct checker *k, struct clause *c, struct sort_key *key)
{
    if (key->expr->random || !reads_variable(k, c, key->expr, true) ||
        reads_variable(k, c, key->expr, false))
        return false;
    struct expr *first = expr_new(k->cc, EXPR_AGGREGATE, key->expr->at, key->expr, NULL);
    first->op = key->descending ? AGG_MAX : AGG_MIN;
    first->variable = check__declare(k, NULL, GV_ANY);
    APPEND(k->cc, c->aggregates, first);
    key->expr = expr_of_variable(k->cc, first->variable);
    k->statement->extension =
        "After DISTINCT, ORDER BY cannot reference variables not projected: make them columns";
    return true;
}

static int by_name(const void *a, const void *b)
{
    return bytes_compare(((const struct item *)a)->symbol->text,
                         ((const struct item *)b)->symbol->text);
}

/* Expands `*`: inserts the variables in scope, sorted by name, before the explicit columns. */
static void expand_star(struct checker *k, struct clause *c)
{
    typeof(c->items) written = c->items;
    c->items.count = 0;
    for (uint32_t i = 0; i < written.count; i++)
        written.at[i].symbol->position = i + 1;
    uint32_t floor = k->frame->floor > k->frame->first_slot ? k->frame->floor : 0;
    for (struct variable *v = k->last; v != NULL && v->slot >= floor; v = v->previous) {
        compiler_work(k->cc, 1);
        if (v->symbol->position != 0 || check__use(k, v->symbol) != v) continue;
        APPEND(k->cc, c->items,
               ((struct item){.at = c->at,
                              .expr = expr_of_variable(k->cc, v),
                              .symbol = v->symbol,
                              .named = true}));
    }
    if (c->items.count > 0) qsort(c->items.at, c->items.count, sizeof *c->items.at, by_name);
    for (uint32_t i = 0; i < written.count; i++) {
        written.at[i].symbol->position = 0;
        APPEND(k->cc, c->items, written.at[i]);
    }
    if (c->items.count == 0 && c->kind == CLAUSE_RETURN)
        compiler_fail(k->cc, c->at, "RETURN * is not allowed when there are no variables in scope");
}

/* Declares the columns' variables, in consecutive slots. */
static void declare_columns(struct checker *k, struct clause *c)
{
    uint32_t first = k->statement->slot_count;
    for (uint32_t i = 0; i < c->items.count; i++) {
        struct item *item = &c->items.at[i];
        if (!item->named && (c->kind == CLAUSE_WITH || k->frame->owner != NULL))
            compiler_fail(k->cc, item->at, "This expression must be given a name with AS");
        if (item->symbol != NULL && item->symbol->variable != NULL &&
            item->symbol->variable->slot >= first)
            compiler_fail(k->cc, item->at,
                          "Multiple result columns with the same name are not supported: rename "
                          "one '%.*s' with AS",
                          QUOTED(item->symbol->text));
        item->variable = check__declare(k, item->symbol, item->expr->types);
        if (item->expr->kind != EXPR_VARIABLE) continue;
        item->variable->origin = item->expr->variable->origin;
        item->variable->columns = item->expr->variable->columns;
    }
}

/* SKIP and LIMIT are evaluated before the first row, so they cannot use this query's variables. */
static void check_count(struct checker *k, struct expr *e)
{
    k->frame->floor = k->statement->slot_count;
    check__expr(k, e, GV_BIT(GV_INT));
    if (e != NULL && e->kind == EXPR_LITERAL && e->value.i < 0)
        compiler_fail(k->cc, e->at, "SKIP and LIMIT take an integer that is not negative");
}

void check__projection(struct checker *k, struct clause *c)
{
    if (c->star) expand_star(k, c);
    for (uint32_t i = 0; i < c->items.count; i++) {
        /* The unnamed result of a pattern comprehension may not contain aggregates. */
        k->aggregates = c->items.at[i].symbol != NULL ? &c->aggregates : NULL;
        check__expr(k, c->items.at[i].expr, GV_ANY);
    }
    declare_columns(k, c);
    bool groups = c->aggregates.count > 0;
    struct exprs repeated = {0};
    k->aggregates = groups ? &repeated : NULL;
    for (uint32_t i = 0; i < c->order.count; i++) {
        struct expr **key = &c->order.at[i].expr;
        k->no_aggregates = groups ? NULL : "failed to map aggregation expression to a column, so ";
        check__expr(k, *key, GV_ANY);
        k->no_aggregates = NULL;
        if (groups || (c->distinct && !aggregate_key(k, c, &c->order.at[i])))
            read_columns(k, c, key, (*key)->aggregates);
    }
    k->aggregates = NULL;
    c->where_step = ++k->step;
    check__expr(k, c->where, GV_BIT(GV_BOOL));
    if (c->where != NULL && (groups || c->distinct)) read_columns(k, c, &c->where, false);
    for (uint32_t i = 0; i < c->items.count; i++)
        if (c->items.at[i].expr->aggregates) read_columns(k, c, &c->items.at[i].expr, true);
    check_count(k, c->skip);
    check_count(k, c->limit);
    k->frame->floor = c->first_slot;
}
