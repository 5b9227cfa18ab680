/* engines/graph/plan/eval.c: the value of an expression for the current row. */
#include "engines/graph/plan/run.h"

#define REDUCE_GARBAGE_BYTES ((size_t)256 << 10)

bool run_mismatch(struct run *r, const char *expected, struct gvalue found)
{
    return gctx_fail(r->c, "TypeError: Type mismatch: expected %s but was %s", expected,
                     gv_type_name(found.type));
}

bool eval_typed(struct run *r, const struct expr *e, enum gv_type type, struct gvalue *out)
{
    return eval(r, e, out) &&
           (out->type == type || out->type == GV_NULL || run_mismatch(r, gv_type_name(type), *out));
}

enum truth eval_truth(struct run *r, const struct expr *e)
{
    struct gvalue v;
    if (!eval_typed(r, e, GV_BOOL, &v)) return TRUTH_FAILED;
    return v.type == GV_NULL ? TRUTH_NULL : v.b ? TRUTH_TRUE : TRUTH_FALSE;
}

struct gvalue *eval_all(struct run *r, struct exprs exprs)
{
    struct gvalue *values = gctx_alloc(r->c, exprs.count * sizeof *values);
    for (uint32_t i = 0; values != NULL && i < exprs.count; i++)
        if (!eval(r, exprs.at[i], &values[i])) return NULL;
    return values;
}

bool eval_count(struct run *r, const struct expr *e, uint64_t *out)
{
    struct gvalue v = gv_int(0);
    if (e != NULL && !eval(r, e, &v)) return false;
    *out = (uint64_t)v.i;
    return (v.type == GV_INT && v.i >= 0) ||
           gctx_fail(r->c, "SyntaxError: SKIP and LIMIT take an integer that is not negative");
}

bool collection_add(struct run *r, struct collection *list, struct gvalue v)
{
    struct gvalue *items = gpool_room(r->c, &r->c->scratch, list->items, list->count, sizeof v);
    if (items == NULL) return false;
    r->kept += items != list->items;
    list->items = items;
    items[list->count++] = run_keep(r, v);
    return true;
}

bool collection_value(struct run *r, struct collection list, struct gvalue *out)
{
    *out = gv_list(list.items, list.count);
    return gv_nest(r->c, out);
}

static bool eval_property(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue v;
    if (!eval(r, e->args.at[0], &v)) return false;
    if ((v.type == GV_NODE || v.type == GV_EDGE) && !run_deleted(r, v))
        return graph_property(r->c, v, run_name(r, e->name), out);
    return gv_property(r->c, v, e->name->symbol->text, out);
}

static bool eval_has_label(struct run *r, const struct expr *e, struct gvalue *out)
{
    const struct graph_txn *t = r->c->txn;
    if (!eval(r, e->args.at[0], out)) return false;
    if (out->type == GV_NODE)
        *out = gv_bool(graph_has_label(t, out->id, run_name(r, e->name)));
    else if (out->type == GV_EDGE)
        *out = gv_bool(bytes_equal(graph_name(t, GRAPH_TYPES, graph_edge(t, out->id).type),
                                   e->name->symbol->text));
    else if (out->type != GV_NULL)
        return run_mismatch(r, "Node or Edge", *out);
    return true;
}

static bool eval_list(struct run *r, const struct expr *e, struct gvalue *out)
{
    *out = gv_list(eval_all(r, e->args), e->args.count);
    return out->items != NULL && gv_nest(r->c, out);
}

/* Builds a map from the entries of `base`, overridden by those in the expression. */
static bool build_map(struct run *r, const struct expr *e, struct gvalue base, struct gvalue *out)
{
    struct gv_entry *entries =
        gctx_alloc(r->c, ((size_t)base.len + e->keys.count) * sizeof *entries);
    if (entries == NULL) return false;
    uint32_t count = 0;
    for (; count < base.len; count++)
        entries[count] = base.entries[count];
    for (uint32_t i = 0; i < e->keys.count; i++) {
        struct bytes key = e->keys.at[i]->symbol->text;
        uint32_t place = 0;
        while (place < base.len && !bytes_equal(entries[place].key, key))
            place++;
        if (place == base.len) place = count++;
        entries[place].key = key;
        if (!gctx_work(r->c, base.len) || !eval(r, e->args.at[i], &entries[place].value))
            return false;
    }
    *out = gv_map(entries, count);
    return gv_nest(r->c, out);
}

static bool eval_map(struct run *r, const struct expr *e, struct gvalue *out)
{
    return build_map(r, e, gv_null(), out);
}

static bool eval_map_projection(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue base = gv_null();
    if (!eval(r, e->args.at[e->keys.count], out)) return false;
    if (out->type == GV_NULL) return true;
    return (!e->op || gv_properties(r->c, *out, &base)) && build_map(r, e, base, out);
}

/* Counts how often each truth value has occurred. */
struct tally {
    uint32_t of[TRUTH_FAILED];
};

static struct gvalue unless_null(struct tally t, bool result)
{
    return t.of[TRUTH_NULL] > 0 ? gv_null() : gv_bool(result);
}

static bool eval_logic(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct tally t = {{0}};
    for (uint32_t i = 0; i < e->args.count; i++) {
        enum truth truth = eval_truth(r, e->args.at[i]);
        if (truth == TRUTH_FAILED) return false;
        if ((e->kind == EXPR_OR && truth == TRUTH_TRUE) ||
            (e->kind == EXPR_AND && truth == TRUTH_FALSE)) {
            *out = gv_bool(truth == TRUTH_TRUE);
            return true;
        }
        t.of[truth]++;
    }
    bool odd = t.of[TRUTH_TRUE] % 2 == 1;
    *out = unless_null(t, e->kind == EXPR_XOR   ? odd
                          : e->kind == EXPR_NOT ? !odd
                                                : e->kind == EXPR_AND);
    return true;
}

static bool eval_unary(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue v;
    if (!eval(r, e->args.at[0], &v)) return false;
    if (e->kind == EXPR_NEGATE) return gv_negate(r->c, v, out);
    *out = gv_bool(v.type == GV_NULL);
    return true;
}

static bool eval_previous(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct previous *last = &r->previous[e->index];
    struct gvalue now;
    if (!eval(r, e->args.at[0], &now)) return false;
    *out = last->value;
    if (!gv_copy(r->c, &r->c->scratch, out)) return false;
    gpool_free(r->c, &last->pool);
    last->value = now;
    return gv_copy(r->c, &last->pool, &last->value);
}

static bool eval_binary(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue a, b;
    if (e->kind == EXPR_OPERATE && e->op == GV_IN && !r->plan->no_optimizer)
        return eval_membership(r, e, out);
    if (!eval(r, e->args.at[0], &a) || !eval(r, e->args.at[1], &b)) return false;
    if (e->kind == EXPR_OPERATE) return gv_operate(r->c, e->op, a, b, out);
    *out = gv_compare(r->c, e->op, a, b);
    return true;
}

static bool eval_slice(struct run *r, const struct expr *e, struct gvalue *out)
{
    const struct gvalue *args = eval_all(r, e->args);
    return args != NULL && gv_slice(r->c, args[0], args[1], args[2], out);
}

static bool eval_case(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct gvalue subject = gv_bool(true), when;
    if (e->op && !eval(r, e->args.at[0], &subject)) return false;
    uint32_t i = e->op;
    for (; i + 1 < e->args.count; i += 2) {
        if (!(e->op ? eval(r, e->args.at[i], &when) : eval_typed(r, e->args.at[i], GV_BOOL, &when)))
            return false;
        struct gvalue equal = gv_compare(r->c, GV_EQ, subject, when);
        if (equal.type == GV_BOOL && equal.b) return eval(r, e->args.at[i + 1], out);
    }
    return eval(r, e->args.at[i], out);
}

static bool eval_function(struct run *r, const struct expr *e, struct gvalue *out)
{
    const struct gvalue *args = eval_all(r, e->args);
    return args != NULL && gfunction_call(r->c, e->function, args, e->args.count, out);
}

static enum truth test_item(struct run *r, const struct expr *e, struct gvalue item)
{
    r->row[e->args.at[ITERATE_ITEM]->variable->slot] = item;
    return gctx_work(r->c, 1) ? eval_truth(r, e->args.at[ITERATE_WHERE]) : TRUTH_FAILED;
}

static bool quantify(struct run *r, const struct expr *e, struct gvalue list, struct gvalue *out)
{
    struct tally t = {{0}};
    enum truth decisive = e->op == EACH_ALL ? TRUTH_FALSE : TRUTH_TRUE;
    for (uint32_t i = 0; i < list.len; i++) {
        enum truth truth = test_item(r, e, list.items[i]);
        if (truth == TRUTH_FAILED) return false;
        t.of[truth]++;
        if (t.of[decisive] > (e->op == EACH_SINGLE)) {
            *out = gv_bool(e->op == EACH_ANY);
            return true;
        }
    }
    *out = unless_null(t, e->op == EACH_SINGLE ? t.of[TRUTH_TRUE] == 1 : e->op != EACH_ANY);
    return true;
}

static bool comprehend(struct run *r, const struct expr *e, struct gvalue list, struct gvalue *out)
{
    struct collection result = {.items = gctx_alloc(r->c, list.len * sizeof *list.items)};
    if (result.items == NULL) return false;
    for (uint32_t i = 0; i < list.len; i++) {
        enum truth truth = test_item(r, e, list.items[i]);
        if (truth == TRUTH_FAILED) return false;
        if (truth == TRUTH_TRUE &&
            !eval(r, e->args.at[ITERATE_RESULT], &result.items[result.count++]))
            return false;
    }
    return collection_value(r, result, out);
}

/* Frees everything that was allocated since the mark, except `v`. */
static bool compact(struct run *r, struct run_mark mark, struct gvalue *v)
{
    struct gpool aside = {0};
    bool ok = gv_copy(r->c, &aside, v);
    run_discard(r, mark);
    ok = ok && gv_copy(r->c, &r->c->scratch, v);
    gpool_free(r->c, &aside);
    return ok;
}

/* Evaluates reduce(). If the accumulator is a growing list or string, its old copies are freed from
 * time to time. */
static bool reduce(struct run *r, const struct expr *e, struct gvalue list, struct gvalue *out)
{
    if (!eval(r, e->args.at[ITERATE_INITIAL], out)) return false;
    struct run_mark mark = run_mark(r);
    size_t before = r->c->bytes, live = 0;
    for (uint32_t i = 0; i < list.len; i++) {
        r->row[e->args.at[ITERATE_TOTAL]->variable->slot] = *out;
        enum truth truth = test_item(r, e, list.items[i]);
        if (truth == TRUTH_FAILED ||
            (truth == TRUTH_TRUE && !eval(r, e->args.at[ITERATE_RESULT], out)))
            return false;
        if (r->c->bytes < before + 8 * live + REDUCE_GARBAGE_BYTES) continue;
        if (!compact(r, mark, out)) return false;
        live = r->c->bytes - before;
    }
    return true;
}

static bool eval_iteration(struct run *r, const struct expr *e, struct gvalue *out)
{
    if (!eval_typed(r, e->args.at[ITERATE_LIST], GV_LIST, out)) return false;
    if (out->type == GV_NULL) return true;
    return (e->op == EACH_REDUCE    ? reduce
            : e->op == EACH_COLLECT ? comprehend
                                    : quantify)(r, e, *out, out);
}

/* The checker has replaced every aggregate by the variable of its result. */
static bool (*const evaluators[EXPR_KIND_COUNT])(struct run *r, const struct expr *e,
                                                 struct gvalue *out) = {
    [EXPR_PROPERTY] = eval_property,
    [EXPR_HAS_LABEL] = eval_has_label,
    [EXPR_LIST] = eval_list,
    [EXPR_MAP] = eval_map,
    [EXPR_MAP_PROJECTION] = eval_map_projection,
    [EXPR_OR] = eval_logic,
    [EXPR_XOR] = eval_logic,
    [EXPR_AND] = eval_logic,
    [EXPR_NOT] = eval_logic,
    [EXPR_IS_NULL] = eval_unary,
    [EXPR_NEGATE] = eval_unary,
    [EXPR_PREVIOUS] = eval_previous,
    [EXPR_COMPARE] = eval_binary,
    [EXPR_OPERATE] = eval_binary,
    [EXPR_SLICE] = eval_slice,
    [EXPR_CASE] = eval_case,
    [EXPR_FUNCTION] = eval_function,
    [EXPR_ITERATE] = eval_iteration,
    [EXPR_SUBQUERY] = eval_subquery,
};

bool eval_compound(struct run *r, const struct expr *e, struct gvalue *out)
{
    struct run_mark mark = run_mark(r);
    if (!gctx_work(r->c, 1 + (size_t)e->args.count) || !evaluators[e->kind](r, e, out))
        return false;
    if (!value_borrows(*out)) run_discard(r, mark);
    /* The operators of any subquery have ended, so the values that they kept are no longer
     * needed. */
    r->kept = mark.kept;
    return true;
}
