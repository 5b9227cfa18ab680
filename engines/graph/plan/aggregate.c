/* engines/graph/plan/aggregate.c: grouping, and the aggregate functions. Groups are emitted in the
 * order of their first rows. */
#include <math.h>

#include "engines/graph/plan/rows.h"

#define SCALE 0x1p-64

struct accumulator {
    int64_t count; /* The number of values that were not null. */
    union {
        struct {
            struct gvalue value;
            double scaled; /* For avg: the sum times SCALE, in case the sum overflows. */
        };
        struct {
            double mean, squares;
        }; /* The running state of Welford's variance algorithm. */
        struct {
            struct collection values;
            double percentile;
        };
    };
};

struct grouping {
    struct row_table groups; /* Each row's payload is an accumulator for each aggregate. */
    struct row_table seen;   /* For DISTINCT: pairs of a value and its accumulator's address. */
    struct gvalue *key;
};

static bool add_to_sum(struct run *r, const struct expr *e, struct accumulator *a, struct gvalue v)
{
    if (!gv_is_number(v) && v.type != GV_DURATION)
        return run_mismatch(r, "Integer, Float or Duration", v);
    if (e->op == AGG_AVG && v.type == GV_INT) v = gv_float((double)v.i);
    if (e->op == AGG_AVG && v.type == GV_FLOAT) a->scaled += v.f * SCALE;
    if (a->count > 1 && !gv_operate(r->c, GV_ADD, a->value, v, &v)) return false;
    a->value = run_keep(r, v);
    return true;
}

static bool add_to_percentile(struct run *r, const struct expr *e, struct accumulator *a,
                              struct gvalue v)
{
    struct gvalue p;
    if (!eval(r, e->args.at[1], &p)) return false;
    if (!gv_is_number(p) || !(gv_double(p) >= 0 && gv_double(p) <= 1))
        return gctx_fail(r->c,
                         "ArgumentError: a percentile must be a number in the range 0.0 to 1.0");
    a->percentile = gv_double(p);
    return collection_add(r, &a->values, v);
}

static bool add(struct run *r, const struct expr *e, struct accumulator *a, struct gvalue v)
{
    a->count++;
    if (e->op >= AGG_STDEV && !gv_is_number(v)) return run_mismatch(r, "Integer or Float", v);
    switch ((enum aggregate)e->op) {
    case AGG_COUNT:
        break;
    case AGG_SUM:
    case AGG_AVG:
        return add_to_sum(r, e, a, v);
    case AGG_MIN:
        if (a->count == 1 || gv_order(r->c, v, a->value) < 0) a->value = run_keep(r, v);
        break;
    case AGG_MAX:
        if (a->count == 1 || gv_order(r->c, v, a->value) > 0) a->value = run_keep(r, v);
        break;
    case AGG_COLLECT:
        return collection_add(r, &a->values, v);
    case AGG_STDEV:
    case AGG_STDEVP: {
        double distance = gv_double(v) - a->mean;
        a->mean += distance / (double)a->count;
        a->squares += distance * (gv_double(v) - a->mean);
        break;
    }
    case AGG_PERCENTILE_CONT:
    case AGG_PERCENTILE_DISC:
        return add_to_percentile(r, e, a, v);
    }
    return true;
}

static struct gvalue pick_percentile(const struct row_list *sorted, double percentile,
                                     bool continuous)
{
    if (!continuous) {
        size_t rank = (size_t)ceil(percentile * (double)sorted->count);
        return *sorted->rows[rank > 0 ? rank - 1 : 0];
    }
    double place = percentile * (double)(sorted->count - 1);
    double below = gv_double(*sorted->rows[(size_t)place]),
           above = gv_double(*sorted->rows[(size_t)ceil(place)]);
    return gv_float(below == above ? below : below + (above - below) * (place - floor(place)));
}

static bool finish_percentile(struct run *r, const struct accumulator *a, bool continuous,
                              struct gvalue *out)
{
    struct row_list list = {
        .keys = &(struct sort_key){0}, .key_count = 1, .count = a->values.count};
    list.rows = gpool_alloc(r->c, &list.pool, list.count * sizeof *list.rows);
    bool ok = list.rows != NULL;
    for (size_t i = 0; ok && i < list.count; i++) {
        list.rows[i] = &a->values.items[i];
        ok = gctx_work(r->c, 1);
    }
    ok = ok && row_list_sort(r, &list);
    if (ok) *out = pick_percentile(&list, a->percentile, continuous);
    gpool_free(r->c, &list.pool);
    return ok;
}

static bool finish(struct run *r, const struct expr *e, const struct accumulator *a,
                   struct gvalue *out)
{
    *out = gv_null();
    switch ((enum aggregate)e->op) {
    case AGG_COUNT:
        *out = gv_int(a->count);
        break;
    case AGG_SUM:
        *out = a->count > 0 ? a->value : gv_int(0);
        break;
    case AGG_AVG:
        if (a->value.type == GV_FLOAT && !isfinite(a->value.f)) {
            *out = gv_float(a->scaled / (double)a->count / SCALE);
            break;
        }
        return a->count == 0 || gv_operate(r->c, GV_DIVIDE, a->value, gv_int(a->count), out);
    case AGG_MIN:
    case AGG_MAX:
        *out = a->value;
        break;
    case AGG_COLLECT:
        return collection_value(r, a->values, out);
    case AGG_STDEV:
    case AGG_STDEVP:
        *out = gv_float(
            a->count < 2 ? 0 : sqrt(a->squares / (double)(a->count - (e->op == AGG_STDEV))));
        break;
    case AGG_PERCENTILE_CONT:
    case AGG_PERCENTILE_DISC:
        return a->count == 0 || finish_percentile(r, a, e->op == AGG_PERCENTILE_CONT, out);
    }
    return true;
}

static struct row_entry *group_of_row(struct run *r, const struct clause *c, struct grouping *g)
{
    for (uint32_t i = 0, k = 0; i < c->items.count; i++)
        if (!c->items.at[i].expr->aggregates && !eval(r, c->items.at[i].expr, &g->key[k++]))
            return NULL;
    return row_table_add(r, &g->groups, g->key);
}

static bool take_grouped(struct run *r, const struct op *op, void *state)
{
    struct grouping *g = state;
    const struct clause *c = op->clause;
    struct row_entry *group = g->groups.width == 0 ? g->groups.first : group_of_row(r, c, g);
    if (group == NULL) return false;
    struct accumulator *a = row_payload(&g->groups, group);
    for (uint32_t i = 0; i < c->aggregates.count; i++, a++) {
        const struct expr *e = c->aggregates.at[i];
        struct gvalue v = gv_bool(true);
        if (e->args.count > 0 && !eval(r, e->args.at[0], &v)) return false;
        if (v.type == GV_NULL) continue;
        if (e->distinct) {
            if (row_table_add(r, &g->seen, (struct gvalue[]){v, gv_int((intptr_t)a)}) == NULL)
                return false;
            if (!g->seen.added) continue;
        }
        if (!add(r, e, a, v)) return false;
    }
    return true;
}

static bool emit_group(struct run *r, const struct op *op, const struct grouping *g,
                       struct row_entry *group)
{
    const struct clause *c = op->clause;
    const struct accumulator *a = row_payload(&g->groups, group);
    struct gvalue *columns = run_columns(r, c);
    for (uint32_t i = 0; i < c->aggregates.count; i++)
        if (!finish(r, c->aggregates.at[i], &a[i], &r->row[c->aggregates.at[i]->variable->slot]))
            return false;
    for (uint32_t i = 0, k = 0; i < c->items.count; i++) {
        const struct expr *e = c->items.at[i].expr;
        if (e->aggregates) continue;
        columns[i] = group->key[k++];
        /* Also restore the grouping key's original variable, which patterns next to an aggregate
         * still read. */
        if (e->kind == EXPR_VARIABLE) r->row[e->variable->slot] = columns[i];
    }
    for (uint32_t i = 0; i < c->items.count; i++)
        if (c->items.at[i].expr->aggregates && !eval(r, c->items.at[i].expr, &columns[i]))
            return false;
    return run_next(r, op);
}

static bool aggregate(struct run *r, const struct op *op)
{
    const struct clause *c = op->clause;
    struct gpool pool = {0};
    struct grouping g = {
        .groups = {.pool = &pool,
                   .payload_bytes = c->aggregates.count * sizeof(struct accumulator)}};
    for (uint32_t i = 0; i < c->items.count; i++)
        g.groups.width += !c->items.at[i].expr->aggregates;
    bool one_accumulator = g.groups.width == 0 && c->aggregates.count == 1;
    g.seen = (struct row_table){.pool = &pool, .width = one_accumulator ? 1 : 2};
    g.key = gpool_alloc(r->c, &pool, g.groups.width * sizeof *g.key);
    uint64_t kept = r->kept;
    /* Without grouping keys there is always one group, even if there are no rows. */
    bool ok = g.key != NULL && (g.groups.width > 0 || group_of_row(r, c, &g) != NULL) &&
              run_input(r, op, 0, &g);
    r->kept = kept;
    for (struct row_entry *group = g.groups.first; ok && group != NULL; group = group->next) {
        struct run_mark mark = run_mark(r);
        ok = emit_group(r, op, &g, group);
        run_rewind(r, mark);
    }
    pool_release(r->c, &pool);
    return ok;
}
const struct op_type op_aggregate = {"Aggregate", .run = aggregate, .take = take_grouped};
