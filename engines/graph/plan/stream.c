/* engines/graph/plan/stream.c: streaming operators, which pass rows on one at a time and do not
 * read the graph. */
#include "engines/graph/plan/rows.h"

bool run_input(struct run *r, const struct op *op, uint32_t input, void *state)
{
    r->states[op->index] = state;
    if (run_op(r, op->inputs.at[input].first)) return true;
    if (r->c->failed || r->stopped_by != op) return false;
    r->stopped_by = NULL;
    return true;
}

static bool sink(struct run *r, const struct op *op)
{
    return op->owner->type->take(r, op->owner, r->states[op->index]);
}
const struct op_type op_sink = {.run = sink};

static bool results(struct run *r, const struct op *op)
{
    if (op->clause == NULL || r->profile != NULL) return true;
    return r->options->row(r->options->arg, r->c, run_columns(r, op->clause),
                           op->clause->items.count);
}
const struct op_type op_results = {"Results", .run = results};

static bool filter(struct run *r, const struct op *op)
{
    for (uint32_t i = 0; i < op->conditions.count; i++) {
        enum truth truth = eval_truth(r, op->conditions.at[i]);
        if (truth != TRUTH_TRUE) return truth != TRUTH_FAILED;
    }
    return run_next(r, op);
}
const struct op_type op_filter = {"Filter", .run = filter};

static bool project(struct run *r, const struct op *op)
{
    for (uint32_t i = 0; i < op->clause->items.count; i++) {
        const struct item *item = &op->clause->items.at[i];
        if (!eval(r, item->expr, &r->row[item->variable->slot])) return false;
    }
    return gctx_work(r->c, op->clause->items.count) && run_next(r, op);
}
const struct op_type op_project = {"Project", .run = project};

static bool count_through(struct run *r, const struct op *op, int64_t from, int64_t to,
                          int64_t step)
{
    for (int64_t i = from; step > 0 ? i <= to : i >= to;) {
        *run_columns(r, op->clause) = gv_int(i);
        if (!run_emit(r, op)) return false;
        if (__builtin_add_overflow(i, step, &i)) break;
    }
    return true;
}

static bool unwind(struct run *r, const struct op *op)
{
    const struct expr *e = op->clause->items.at[0].expr;
    if (expr_calls(e, "range")) { /* A range is produced without building a list. */
        const struct gvalue *args = eval_all(r, e->args);
        if (args == NULL) return false;
        struct gvalue step = e->args.count > 2 ? args[2] : gv_int(1);
        if (args[0].type == GV_INT && args[1].type == GV_INT && step.type == GV_INT && step.i != 0)
            return count_through(r, op, args[0].i, args[1].i, step.i);
    }
    struct gvalue v;
    if (!eval(r, e, &v)) return false;
    struct gvalue list = v.type == GV_LIST ? v : gv_list(&v, v.type != GV_NULL);
    for (uint32_t i = 0; i < list.len; i++) {
        *run_columns(r, op->clause) = list.items[i];
        if (!run_emit(r, op)) return false;
    }
    return true;
}
const struct op_type op_unwind = {"Unwind", .run = unwind};

static bool distinct(struct run *r, const struct op *op)
{
    struct gpool pool = {0};
    struct row_table seen = {.pool = &pool, .width = op->clause->items.count};
    bool ok = run_input(r, op, 0, &seen);
    pool_release(r->c, &pool);
    return ok;
}

static bool take_distinct(struct run *r, const struct op *op, void *state)
{
    struct row_table *seen = state;
    return row_table_add(r, seen, run_columns(r, op->clause)) != NULL &&
           (!seen->added || run_next(r, op));
}
const struct op_type op_distinct = {"Distinct", .run = distinct, .take = take_distinct};

static bool count_down(struct run *r, const struct op *op)
{
    uint64_t left;
    return eval_count(r, op->type == &op_skip ? op->clause->skip : op->clause->limit, &left) &&
           run_input(r, op, 0, &left);
}

static bool take_skip(struct run *r, const struct op *op, void *state)
{
    uint64_t *left = state;
    if (*left == 0) return run_next(r, op);
    --*left;
    return true;
}
const struct op_type op_skip = {"Skip", .run = count_down, .take = take_skip};

/* Even LIMIT 0 waits for a first row, so that the writes of earlier clauses are done. */
static bool take_limit(struct run *r, const struct op *op, void *state)
{
    uint64_t *left = state;
    if (*left == 0) return run_stop(r, op);
    return run_next(r, op) && (--*left > 0 || run_stop(r, op));
}
const struct op_type op_limit = {"Limit", .run = count_down, .take = take_limit};
