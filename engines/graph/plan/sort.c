/* engines/graph/plan/sort.c: operators that buffer all rows before they emit the first. Eager does
 * only that, to separate reads from writes. Sort under a LIMIT holds about twice the rows that are
 * wanted. If its input is already ordered by the first sort key, it stops the scan once that key is
 * past the last wanted row. */
#include "engines/graph/plan/rows.h"

#define TOP_ROWS_EXTRA 32

struct sorter {
    struct row_list list;
    uint64_t wanted;
    const struct gvalue *cutoff; /* Rows that sort after this one cannot be within the LIMIT. */
};

static bool hold_and_emit(struct run *r, const struct op *op, struct row_list *list)
{
    uint64_t kept = r->kept;
    bool ok = run_input(r, op, 0, list) && (list->key_count == 0 || row_list_sort(r, list));
    /* Undo the run_keep() calls for the buffered rows, so the caller can free them unless a later
     * operator keeps them. */
    r->kept = kept;
    for (size_t i = 0; ok && i < list->count; i++) {
        row_list_restore(r, list, i);
        ok = run_emit(r, op);
    }
    pool_release(r->c, &list->pool);
    return ok;
}

static bool eager(struct run *r, const struct op *op)
{
    return hold_and_emit(r, op, &(struct row_list){.slots = op->slots});
}
const struct op_type op_eager = {"Eager", .run = eager, .take = row_list_take};

static bool sort(struct run *r, const struct op *op)
{
    const struct clause *c = op->clause;
    struct sorter s = {
        .list = {.slots = op->slots, .keys = c->order.at, .key_count = c->order.count},
        .wanted = UINT64_MAX};
    const struct clause *cut = plan_limit_of(c);
    if (cut != NULL && !cut->limit->random && (cut->skip == NULL || !cut->skip->random) &&
        !r->plan->no_optimizer) {
        uint64_t skip, limit;
        if (!eval_count(r, cut->skip, &skip) || !eval_count(r, cut->limit, &limit)) return false;
        s.wanted = skip + (limit > 0 ? limit : 1);
    }
    return hold_and_emit(r, op, &s.list);
}

static bool take_sorted(struct run *r, const struct op *op, void *state)
{
    struct sorter *s = container_of(state, struct sorter, list);
    struct row_list *list = &s->list;
    struct gvalue *keys = row_list_reserve(r, list);
    if (keys == NULL) return false;
    for (uint32_t i = 0; i < list->key_count; i++)
        if (!eval(r, op->clause->order.at[i].expr, &keys[i])) return false;
    if (s->cutoff != NULL && op->is_presorted && gv_order(r->c, keys[0], s->cutoff[0]) != 0)
        return run_stop(r, op);
    if (s->cutoff != NULL && row_list_order(r, list, keys, s->cutoff) >= 0) return true;
    row_list_commit(r, list);
    bool has_first = op->is_presorted && s->cutoff == NULL && list->count == s->wanted;
    if (has_first && list->key_count == 1) return run_stop(r, op);
    if (!has_first && (list->count < TOP_ROWS_EXTRA || list->count / 2 < s->wanted)) return true;
    if (!row_list_sort(r, list)) return false;
    list->count = s->wanted;
    s->cutoff = list->rows[list->count - 1];
    return true;
}
const struct op_type op_sort = {"Sort", .run = sort, .take = take_sorted};
