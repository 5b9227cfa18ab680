/* engines/graph/plan/membership.c: evaluates `x IN list` with a hash table, if the list is long and
 * the same for many rows.
 *
 * A list without variables is the same for the whole statement. One in a variable is the same while
 * the operator op_fixed_list runs, which the planner puts before the MATCH that reads it. */
#include <math.h>

#include "engines/graph/plan/rows.h"
#include "engines/graph/plan/run.h"

#define HASHED_ITEMS_MIN 16
/* Building a hash table costs as much as a few linear searches of the list. */
#define WALKS_BEFORE_HASHING 2
/* The most constant lists that one statement hashes. They are looked up by a linear search. */
#define CONSTANT_LISTS_MAX 64

struct membership {
    struct membership *next;
    const struct expr *expr;
    bool varies, has_null;
    uint32_t walks;
    struct gvalue list;     /* Set once the list is hashed. */
    struct row_table items; /* The hashed items. Empty until the list is hashed. */
};

static bool fixed_list(struct run *r, const struct op *op)
{
    struct gpool pool = {0};
    struct membership m = {
        .next = r->fixed_lists, .expr = op->membership, .items = {.pool = &pool, .width = 1}};
    r->fixed_lists = &m;
    bool ok = run_next(r, op);
    r->fixed_lists = m.next;
    pool_release(r->c, &pool);
    return ok;
}

const struct op_type op_fixed_list = {.run = fixed_list};

static bool is_constant(const struct expr *e)
{
    for (uint32_t i = 0; i < e->args.count; i++)
        if (!is_constant(e->args.at[i])) return false;
    return e->kind != EXPR_VARIABLE && e->kind != EXPR_SUBQUERY && !e->random;
}

/* Returns the hashing state for an IN expression, or NULL if its list must be searched linearly. */
static struct membership *membership_of(struct run *r, const struct expr *e)
{
    bool is_variable = e->args.at[1]->kind == EXPR_VARIABLE;
    struct membership *m = is_variable ? r->fixed_lists : r->constant_lists;
    uint32_t count = 0;
    for (; m != NULL && m->expr != e; m = m->next)
        count++;
    if (m == NULL && !is_variable && count < CONSTANT_LISTS_MAX) {
        m = gpool_alloc(r->c, &r->pool, sizeof *m);
        if (m == NULL) return NULL;
        *m = (struct membership){.next = r->constant_lists,
                                 .expr = e,
                                 .varies = !is_constant(e->args.at[1]),
                                 .items = {.pool = &r->pool, .width = 1}};
        r->constant_lists = m;
    }
    return m != NULL && !m->varies ? m : NULL;
}

static bool hash_list(struct run *r, struct membership *m, struct gvalue list)
{
    if (m->expr->args.at[1]->kind > EXPR_PARAMETER && !gv_copy(r->c, m->items.pool, &list))
        return false;
    m->list = list;
    for (uint32_t i = 0; i < list.len; i++) {
        m->has_null |= list.items[i].type == GV_NULL;
        if (row_table_add(r, &m->items, &list.items[i]) == NULL) return false;
    }
    return true;
}

/* True for values whose Cypher equality is the same as the hash table's equality. */
static bool is_plain(struct gvalue v)
{
    return v.type == GV_FLOAT
               ? !isnan(v.f)
               : v.type == GV_INT || v.type == GV_STRING || v.type == GV_NODE || v.type == GV_EDGE;
}

bool eval_membership(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue item, list;
    struct membership *m = membership_of(r, e);
    if (r->c->failed || !eval(r, e->args.at[0], &item)) return false;
    if (m == NULL || m->items.count == 0) {
        if (!eval(r, e->args.at[1], &list)) return false;
        if (m == NULL || list.type != GV_LIST || list.len < HASHED_ITEMS_MIN ||
            m->walks++ < WALKS_BEFORE_HASHING)
            return gv_operate(r->c, GV_IN, item, list, out);
        if (!hash_list(r, m, list)) return false;
    }
    if (item.type != GV_NULL && !is_plain(item)) return gv_operate(r->c, GV_IN, item, m->list, out);
    bool is_in = item.type != GV_NULL && row_table_find(r, &m->items, &item) != NULL;
    *out = !is_in && (m->has_null || item.type == GV_NULL) ? gv_null() : gv_bool(is_in);
    return !r->c->failed;
}
