/* engines/graph/cypher/check_expr.c: resolves the variables of an expression and infers the set of
 * types that it may have. Only expressions that can never be valid are rejected here; the rest is
 * checked at run time. */
#include "engines/graph/cypher/checker_priv.h"

#define BOOL GV_BIT(GV_BOOL)
#define LIST GV_BIT(GV_LIST)
#define SCALABLE (GV_NUMBER | GV_BIT(GV_DURATION))
#define HAS_PROPERTIES                                                                             \
    (GV_ANY & ~(GV_BIT(GV_NULL) | BOOL | GV_NUMBER | GV_BIT(GV_STRING) | LIST | GV_BIT(GV_PATH) |  \
                GV_BIT(GV_VECTOR)))

static _Noreturn void fail_mismatch(struct checker *k, const char *error_class,
                                    const struct expr *e, uint32_t types, const char *why)
{
    char *names = compiler_alloc(k->cc, 2 * (size_t)GV_TYPE_NAMES_BYTES);
    compiler_fail_as(k->cc, error_class, e->at, "Type mismatch: expected %s but was %s%s%s",
                     gv_type_names(types, names),
                     gv_type_names(e->types, names + GV_TYPE_NAMES_BYTES), why != NULL ? ". " : "",
                     why != NULL ? why : "");
}

static void check_args(struct checker *k, struct expr *e, uint32_t types)
{
    for (uint32_t i = 0; i < e->args.count; i++)
        check__expr(k, e->args.at[i], types);
}

static uint32_t types_of_value(struct gvalue v)
{
    return v.type == GV_NULL ? GV_ANY : GV_BIT(v.type);
}

static uint32_t check_literal(struct checker *k, struct expr *e)
{
    (void)k;
    return types_of_value(e->value);
}

static uint32_t check_variable(struct checker *k, struct expr *e)
{
    e->variable = check__use(k, e->symbol);
    if (e->variable == NULL)
        compiler_fail(
            k->cc, e->at, "'%.*s' not defined%s%s", QUOTED(e->symbol->text),
            e->symbol == k->creating && k->merges_node
                ? ". Cannot merge node using null property value"
                : "",
            e->symbol == k->creating
                ? ". Attempted to access undefined attribute of what is yet to be created: use SET"
                : "");
    return e->variable->types;
}

/* Checks a property access. openCypher makes it a SyntaxError on a path, and a TypeError on a plain
 * value. */
static void note_column(struct checker *k, const struct expr *row, struct bytes name)
{
    if (row->kind == EXPR_VARIABLE && row->variable->columns != NULL)
        APPEND(k->cc, *row->variable->columns, name);
}

static uint32_t check_property(struct checker *k, struct expr *e)
{
    struct expr *subject = e->args.at[0];
    check__expr(k, subject, GV_ANY);
    if ((subject->types & HAS_PROPERTIES) == 0)
        fail_mismatch(k, subject->types == GV_BIT(GV_PATH) ? "SyntaxError" : "TypeError", subject,
                      HAS_PROPERTIES | GV_BIT(GV_NULL), "It has no properties");
    if (subject->kind == EXPR_VARIABLE) subject->variable->inspected = true;
    note_column(k, subject, e->name->symbol->text);
    return GV_ANY;
}

/* A list of literals becomes one literal, so that `x IN [1, 2, 3]` builds nothing for each row. */
static uint32_t check_list(struct checker *k, struct expr *e)
{
    check_args(k, e, GV_ANY);
    for (uint32_t i = 0; i < e->args.count; i++)
        if (e->args.at[i]->kind != EXPR_LITERAL) return LIST;
    struct gvalue *items = compiler_alloc(k->cc, e->args.count * sizeof *items);
    for (uint32_t i = 0; i < e->args.count; i++)
        items[i] = e->args.at[i]->value;
    e->kind = EXPR_LITERAL;
    e->value = gv_list(items, e->args.count);
    e->args.count = 0;
    if (!gv_nest(k->cc->c, &e->value)) compiler_abort(k->cc);
    return LIST;
}

static uint32_t check_operator(struct checker *k, struct expr *e)
{
    bool arithmetic = e->op >= GV_MULTIPLY && e->op <= GV_POWER;
    check_args(k, e, arithmetic ? SCALABLE : GV_ANY);
    if (e->op == GV_IN) check__expr(k, e->args.at[1], LIST);
    const struct expr *key = e->args.at[1];
    if (e->op == GV_SUBSCRIPT && key->kind == EXPR_LITERAL && key->value.type == GV_STRING)
        note_column(k, e->args.at[0], gv_bytes(key->value));
    if (e->op == GV_SUBSCRIPT) return GV_ANY;
    if (e->op >= GV_IN) return BOOL;
    uint32_t left = e->args.at[0]->types, right = e->args.at[1]->types;
    if (((left | right) & ~GV_NUMBER) != 0) return GV_ANY;
    return left == GV_BIT(GV_FLOAT) || right == GV_BIT(GV_FLOAT) ? GV_BIT(GV_FLOAT) : GV_NUMBER;
}

static uint32_t check_case(struct checker *k, struct expr *e)
{
    for (uint32_t i = 0; i < e->args.count; i++) {
        bool condition = !e->op && i % 2 == 0 && i + 1 < e->args.count;
        check__expr(k, e->args.at[i], condition ? BOOL : GV_ANY);
    }
    return GV_ANY;
}

/* Marks an expression, and the subqueries around it, as nondeterministic. The planner then neither
 * moves nor reuses them. */
static void mark_random(struct checker *k, struct expr *e)
{
    e->random = true;
    for (struct frame *f = k->frame; f != NULL; f = f->outer)
        if (f->subquery != NULL) f->subquery->random = true;
}

static uint32_t check_previous(struct checker *k, struct expr *e)
{
    check_args(k, e, GV_ANY);
    mark_random(k, e);
    e->index = k->statement->previous_count++;
    return e->args.at[0]->types;
}

/* In FalkorDB the e of -[e*]-> is a path, so its users write relationships(e) and length(e). In
 * Moon e is already a list, so those calls are rewritten. */
static void take_chain_as_path(struct checker *k, struct expr *e)
{
    struct expr *arg = e->args.at[0];
    const struct variable *v = arg->kind == EXPR_VARIABLE ? check__use(k, arg->symbol) : NULL;
    if (v == NULL || v->element == NULL || !v->element->variable_length) return;
    e->function = gfunction_find(bytes_of(expr_calls(e, "length") ? "size" : "coalesce"));
    k->statement->extension = "Type mismatch: a chain of relationships is a list, not a path";
}

static bool fail_late(struct gctx *c, const struct gvalue *args, uint32_t count, struct gvalue *out)
{
    char names[GV_TYPE_NAMES_BYTES];
    (void)count;
    (void)out;
    return gctx_fail(c, "SyntaxError: Type mismatch: expected %s but was %s",
                     gv_type_names((uint32_t)args[1].i, names), gv_type_name(args[0].type));
}

/* As in FalkorDB, passing a node, edge or path to a function that cannot take it is a run-time
 * error, raised only if a row reaches the call. */
static void check_argument(struct checker *k, struct expr **place, uint32_t types)
{
    static const struct gfunction mismatch = {"mismatch", 2, 2, .run = fail_late};
    struct expr *e = *place;
    if (e->kind == EXPR_VARIABLE) check__expr(k, e, GV_ANY);
    if (e->kind == EXPR_VARIABLE && (e->types & (types | ~(TYPES_ENTITY | GV_BIT(GV_PATH)))) == 0) {
        struct expr *expected = expr_new(k->cc, EXPR_LITERAL, e->at, NULL, NULL);
        expected->value = gv_int(types);
        *place = expr_new(k->cc, EXPR_FUNCTION, e->at, e, expected);
        (*place)->function = &mismatch;
        k->statement->extension =
            "Type mismatch: a function gets a node, an edge or a path that it cannot take";
    }
    check__expr(k, *place, types);
}

static uint32_t check_function(struct checker *k, struct expr *e)
{
    expr_need_arguments(k->cc, e, e->function->name, e->function->args_min, e->function->args_max);
    if (expr_calls(e, "relationships") || expr_calls(e, "length")) take_chain_as_path(k, e);
    for (uint32_t i = 0; i < e->args.count; i++)
        check_argument(k, &e->args.at[i], gfunction_takes(e->function, i));
    if (e->function->random) mark_random(k, e);
    return e->function->returns != 0 ? e->function->returns : GV_ANY;
}

static uint32_t check_aggregate(struct checker *k, struct expr *e)
{
    struct exprs *list = k->aggregates;
    if (list == NULL)
        compiler_fail(
            k->cc, e->at,
            "Invalid use of aggregating function '%s': %scompute it in a WITH or RETURN first",
            aggregate_names[e->op], k->no_aggregates != NULL ? k->no_aggregates : "");
    k->aggregates = NULL;
    k->no_aggregates = "Can't use aggregate functions inside of aggregate functions, so ";
    check_args(k, e, GV_ANY);
    k->no_aggregates = NULL;
    k->aggregates = list;
    if (e->args.count > 0 && e->args.at[0]->random)
        compiler_fail(k->cc, e->at,
                      "A random value cannot be aggregated directly: name it in a WITH first");
    e->aggregates = true;
    e->variable = check__declare(k, NULL, GV_ANY);
    APPEND(k->cc, *list, e);
    return e->op == AGG_COUNT ? GV_BIT(GV_INT) : e->op == AGG_COLLECT ? LIST : GV_ANY;
}

static void declare_local(struct checker *k, struct expr *name, uint32_t types)
{
    name->variable = check__declare(k, name->symbol, types);
    name->variable->local = true;
    name->types = types;
}

static uint32_t types_of_items(const struct expr *list)
{
    uint32_t types = 0;
    for (uint32_t i = 0; list->kind == EXPR_LITERAL && i < list->value.len; i++)
        types |= types_of_value(list->value.items[i]);
    return types != 0 ? types : GV_ANY;
}

static uint32_t check_iteration(struct checker *k, struct expr *e)
{
    struct expr **args = e->args.at;
    const struct variable *last = k->last;
    struct exprs *aggregates = k->aggregates;
    check__expr(k, args[ITERATE_LIST], LIST);
    if (e->op == EACH_REDUCE) {
        check__expr(k, args[ITERATE_INITIAL], GV_ANY);
        declare_local(k, args[ITERATE_TOTAL], GV_ANY);
    }
    declare_local(k, args[ITERATE_ITEM], types_of_items(args[ITERATE_LIST]));
    k->aggregates = NULL;
    check__expr(k, args[ITERATE_WHERE], BOOL);
    check__expr(k, args[ITERATE_RESULT], GV_ANY);
    k->aggregates = aggregates;
    check__forget(k, last);
    return e->op == EACH_REDUCE ? GV_ANY : e->op == EACH_COLLECT ? LIST : BOOL;
}

static uint32_t check_subquery(struct checker *k, struct expr *e)
{
    struct exprs *aggregates = k->aggregates;
    k->aggregates = NULL;
    check__query(k, e->query, NULL, e);
    k->aggregates = aggregates;
    if (e->query->writes)
        compiler_fail(k->cc, e->at, "A subquery in an expression cannot write: use CALL { … }");
    if (e->op == SUBQUERY_COLLECT &&
        (e->query->result == NULL || e->query->result->items.count != 1))
        compiler_fail(k->cc, e->at, "COLLECT { … } must end with a RETURN of one column");
    e->index = k->statement->subqueries.count;
    APPEND(k->cc, k->statement->subqueries, e);
    static const uint32_t types[] = {[SUBQUERY_EXISTS] = BOOL,
                                     [SUBQUERY_COUNT] = GV_BIT(GV_INT),
                                     [SUBQUERY_COLLECT] = LIST,
                                     [SUBQUERY_FIRST] = GV_BIT(GV_PATH),
                                     [SUBQUERY_PATTERN] = BOOL};
    return types[e->op];
}

static bool is_pattern(const struct expr *e)
{
    return e->kind == EXPR_SUBQUERY && e->query->is_pattern;
}

/* Checks a comparison or IS NULL. A pattern operand is a list of paths, so `(a)-->() = true` and
 * `(a)-->() IS NULL` could never be true, and are rejected. */
static uint32_t check_test(struct checker *k, struct expr *e)
{
    check_args(k, e, GV_ANY);
    for (uint32_t i = 0; i < e->args.count; i++)
        if (is_pattern(e->args.at[i]) &&
            (e->kind == EXPR_IS_NULL || (e->args.at[!i]->types & ~GV_BIT(GV_NULL)) != LIST))
            compiler_fail(
                k->cc, e->args.at[i]->at,
                "A pattern is the list of its paths here: to test for one, write EXISTS { … }");
    return BOOL;
}

/* Each kind of expression either has its own check, or takes and gives fixed types. */
static const struct rule {
    uint32_t (*check)(struct checker *k, struct expr *e);
    uint32_t takes, gives;
} rules[EXPR_KIND_COUNT] = {
    [EXPR_LITERAL] = {.check = check_literal},
    [EXPR_VARIABLE] = {.check = check_variable},
    [EXPR_PARAMETER] = {.gives = GV_ANY},
    [EXPR_PROPERTY] = {.check = check_property},
    [EXPR_HAS_LABEL] = {.takes = TYPES_ENTITY, .gives = BOOL},
    [EXPR_LIST] = {.check = check_list},
    [EXPR_MAP] = {.takes = GV_ANY, .gives = GV_BIT(GV_MAP)},
    [EXPR_MAP_PROJECTION] = {.takes = GV_ANY, .gives = GV_BIT(GV_MAP)},
    [EXPR_OR] = {.takes = BOOL, .gives = BOOL},
    [EXPR_XOR] = {.takes = BOOL, .gives = BOOL},
    [EXPR_AND] = {.takes = BOOL, .gives = BOOL},
    [EXPR_NOT] = {.takes = BOOL, .gives = BOOL},
    [EXPR_IS_NULL] = {.check = check_test},
    [EXPR_COMPARE] = {.check = check_test},
    [EXPR_OPERATE] = {.check = check_operator},
    [EXPR_NEGATE] = {.takes = SCALABLE, .gives = SCALABLE},
    [EXPR_PREVIOUS] = {.check = check_previous},
    [EXPR_SLICE] = {.takes = GV_ANY, .gives = LIST},
    [EXPR_CASE] = {.check = check_case},
    [EXPR_FUNCTION] = {.check = check_function},
    [EXPR_AGGREGATE] = {.check = check_aggregate},
    [EXPR_ITERATE] = {.check = check_iteration},
    [EXPR_SUBQUERY] = {.check = check_subquery},
};

void check__expr_because(struct checker *k, struct expr *e, uint32_t types, const char *why)
{
    if (e == NULL) return;
    compiler_work(k->cc, 1);
    if (e->kind == EXPR_SUBQUERY && e->op == SUBQUERY_PATTERN && types != BOOL && e->types == 0) {
        /* As in FalkorDB, a pattern that is not a condition is the list of its paths. */
        e->op = SUBQUERY_COLLECT;
        subquery_return(k->cc, e, NULL);
        k->statement->extension = "A pattern can only be a condition: write EXISTS { … }, COUNT { "
                                  "… } or [pattern | value]";
    }
    /* Skip an expression that is checked already, such as the b of a < b < c, which occurs twice in
     * the tree. */
    if (e->types == 0) {
        const struct rule *rule = &rules[e->kind];
        if (rule->check == NULL) check_args(k, e, rule->takes);
        e->types = rule->check != NULL ? rule->check(k, e) : rule->gives;
        for (uint32_t i = 0; i < e->args.count; i++) {
            e->aggregates |= e->args.at[i]->aggregates;
            e->random |= e->args.at[i]->random;
        }
    }
    if ((e->types & types & ~GV_BIT(GV_NULL)) == 0) fail_mismatch(k, "SyntaxError", e, types, why);
}

void check__expr(struct checker *k, struct expr *e, uint32_t types)
{
    check__expr_because(k, e, types, types == BOOL ? "Expected boolean predicate" : NULL);
}
