/* engines/graph/plan/apply.c: operators that run a part of the query, or a procedure, for each row. */
#include "engines/graph/plan/rows.h"
#include "engines/graph/procedures/procedures.h"

static bool optional(struct run *r, const struct op *op)
{
    bool found = false;
    if (!run_input(r, op, 0, &found)) return false;
    if (found) return true;
    for (uint32_t slot = op->clause->first_slot; slot < op->clause->end_slot; slot++)
        r->row[slot] = gv_null();
    return run_next(r, op);
}

static bool take_optional(struct run *r, const struct op *op, void *found)
{
    *(bool *)found = true;
    return run_next(r, op);
}
const struct op_type op_optional = {"Optional", .run = optional, .take = take_optional};

static bool unite(struct run *r, const struct op *op)
{
    for (uint32_t i = 0; i < op->inputs.count; i++)
        if (!run_input(r, op, i, op->query->branches.at[i].last)) return false;
    return true;
}

static bool take_branch(struct run *r, const struct op *op, void *last_clause)
{
    const struct clause *result = op->query->result;
    memmove(run_columns(r, result), run_columns(r, last_clause),
            result->items.count * sizeof *r->row);
    return run_next(r, op);
}
const struct op_type op_union = {"Union", .run = unite, .take = take_branch};

/* CALL { … }. A subquery without RETURN passes each input row on unchanged. */
static bool call(struct run *r, const struct op *op)
{
    struct run_mark mark = run_mark(r);
    if (!run_input(r, op, 0, NULL)) return false;
    if (op->clause->query->result != NULL) return true;
    run_discard(r, mark);
    return run_next(r, op);
}

static bool take_called(struct run *r, const struct op *op, void *state)
{
    (void)state;
    return op->clause->query->result == NULL || run_next(r, op);
}
const struct op_type op_call = {"Call Subquery", .run = call, .take = take_called};

static bool for_each(struct run *r, const struct op *op)
{
    struct gvalue list;
    if (!eval_typed(r, op->clause->items.at[0].expr, GV_LIST, &list)) return false;
    struct run_mark mark = run_mark(r);
    for (uint32_t i = 0; i < list.len; i++) {
        *run_columns(r, op->clause) = list.items[i];
        if (!run_input(r, op, 0, NULL)) return false;
        run_discard(r, mark);
    }
    return run_next(r, op);
}
const struct op_type op_foreach = {"Foreach", .run = for_each, .take = take_called};

/* A procedure has its own scratch pool, so that it can free its memory even if later operators keep
 * the rows that it yields. */
struct procedure_call {
    struct gprocedure_call call;
    struct run *r;
    const struct op *op;
    struct gpool other_scratch;
};

static void swap_scratch(struct procedure_call *p)
{
    struct gpool current = p->r->c->scratch;
    p->r->c->scratch = p->other_scratch;
    p->other_scratch = current;
}

static bool yield(struct gprocedure_call *from, const struct gvalue *columns)
{
    struct procedure_call *p = container_of(from, struct procedure_call, call);
    struct run *r = p->r;
    const struct clause *c = p->op->clause;
    if (c->items.count == 0) return true;
    swap_scratch(p);
    struct run_mark mark = run_mark(r);
    struct gvalue *row = run_columns(r, c);
    bool ok = true;
    for (uint32_t i = 0; ok && i < c->items.count; i++) {
        row[i] = columns[c->items.at[i].column];
        ok = gv_copy(r->c, &r->c->scratch, &row[i]);
    }
    ok = ok && run_next(r, p->op);
    run_rewind(r, mark);
    swap_scratch(p);
    return ok;
}

static bool procedure(struct run *r, const struct op *op)
{
    const struct clause *c = op->clause;
    struct procedure_call p = {
        .call = {.args = eval_all(r, c->exprs), .count = c->exprs.count, .yield = yield},
        .r = r,
        .op = op};
    if (p.call.args == NULL) return false;
    for (uint32_t i = 0; i < c->items.count; i++)
        p.call.wanted |= 1u << c->items.at[i].column;
    swap_scratch(&p);
    bool ok = c->procedure->run(r->c, &p.call);
    swap_scratch(&p);
    pool_release(r->c, &p.other_scratch);
    return ok && (c->items.count > 0 || run_next(r, op));
}
const struct op_type op_procedure = {"ProcedureCall", .run = procedure};

struct subquery_result {
    int64_t rows;
    struct collection values;
};

static bool take_subquery(struct run *r, const struct op *op, void *state)
{
    struct subquery_result *result = state;
    uint8_t kind = op->subquery->op;
    result->rows++;
    if ((kind == SUBQUERY_COLLECT || kind == SUBQUERY_FIRST) &&
        !collection_add(r, &result->values, *run_columns(r, op->subquery->query->result)))
        return false;
    return kind == SUBQUERY_COLLECT || kind == SUBQUERY_COUNT || run_stop(r, op);
}
const struct op_type op_subquery = {"Subquery Expression", .take = take_subquery};

bool eval_subquery(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct subquery_result result = {0};
    if (!run_input(r, r->plan->subqueries[e->index], 0, &result)) return false;
    if (e->op == SUBQUERY_COLLECT) return collection_value(r, result.values, out);
    if (e->op == SUBQUERY_FIRST)
        *out = result.values.count > 0 ? result.values.items[0] : gv_null();
    else
        *out = e->op == SUBQUERY_COUNT ? gv_int(result.rows) : gv_bool(result.rows > 0);
    return true;
}
