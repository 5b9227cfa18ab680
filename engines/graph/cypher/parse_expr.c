/* engines/graph/cypher/parse_expr.c: parses expressions by precedence climbing. Every form that
 * holds a pattern becomes a subquery. */
#include "engines/graph/cypher/parser_priv.h"
#include "engines/graph/udf/udf.h"

enum level {
    LEVEL_OR,
    LEVEL_XOR,
    LEVEL_AND,
    LEVEL_NOT,
    LEVEL_COMPARE,
    LEVEL_PREDICATE,
    LEVEL_ADD,
    LEVEL_MULTIPLY,
    LEVEL_POWER,
    LEVEL_SIGN
};

static const struct infix {
    int token;
    enum level level;
    enum expr_kind kind;
    uint8_t op;
    const char *word, *second_word;
} infixes[] = {
    {'=', LEVEL_COMPARE, EXPR_COMPARE, .op = GV_EQ},
    {TOKEN_NE, LEVEL_COMPARE, EXPR_COMPARE, .op = GV_NE},
    {'<', LEVEL_COMPARE, EXPR_COMPARE, .op = GV_LT},
    {TOKEN_LE, LEVEL_COMPARE, EXPR_COMPARE, .op = GV_LE},
    {'>', LEVEL_COMPARE, EXPR_COMPARE, .op = GV_GT},
    {TOKEN_GE, LEVEL_COMPARE, EXPR_COMPARE, .op = GV_GE},
    {TOKEN_MATCHES, LEVEL_PREDICATE, EXPR_OPERATE, .op = GV_MATCHES},
    {'+', LEVEL_ADD, EXPR_OPERATE, .op = GV_ADD},
    {'-', LEVEL_ADD, EXPR_OPERATE, .op = GV_SUBTRACT},
    {'*', LEVEL_MULTIPLY, EXPR_OPERATE, .op = GV_MULTIPLY},
    {'/', LEVEL_MULTIPLY, EXPR_OPERATE, .op = GV_DIVIDE},
    {'%', LEVEL_MULTIPLY, EXPR_OPERATE, .op = GV_MODULO},
    {'^', LEVEL_POWER, EXPR_OPERATE, .op = GV_POWER},
    {TOKEN_WORD, LEVEL_OR, EXPR_OR, .word = "OR"},
    {TOKEN_WORD, LEVEL_XOR, EXPR_XOR, .word = "XOR"},
    {TOKEN_WORD, LEVEL_AND, EXPR_AND, .word = "AND"},
    {TOKEN_WORD, LEVEL_PREDICATE, EXPR_IS_NULL, .word = "IS"},
    {TOKEN_WORD, LEVEL_PREDICATE, EXPR_OPERATE, GV_IN, .word = "IN"},
    {TOKEN_WORD, LEVEL_PREDICATE, EXPR_OPERATE, GV_CONTAINS, .word = "CONTAINS"},
    {TOKEN_WORD, LEVEL_PREDICATE, EXPR_OPERATE, GV_STARTS_WITH, "STARTS", "WITH"},
    {TOKEN_WORD, LEVEL_PREDICATE, EXPR_OPERATE, GV_ENDS_WITH, "ENDS", "WITH"},
};

/* These names are in the order of their enums. */
const char *const aggregate_names[] = {
    "count",          "sum", "avg", "min", "max", "collect", "stDev", "stDevP", "percentileCont",
    "percentileDisc", NULL};
static const char *const iteration_words[] = {"ALL", "ANY", "NONE", "SINGLE", "REDUCE", NULL};
static const char *const subquery_words[] = {"EXISTS", "COUNT", "COLLECT", NULL};

/* Consumes one of `words` and the opening bracket after it, if they come next. */
static bool take_opening(struct parser *p, const char *const *words, int bracket,
                         uint8_t *index_out)
{
    for (uint8_t i = 0; p->t[1].kind == bracket && words[i] != NULL; i++) {
        if (!token_is(p->t, words[i])) continue;
        p->t += 2;
        *index_out = i;
        return true;
    }
    return false;
}

static struct expr *make(struct parser *p, enum expr_kind kind, uint8_t op, struct expr *first)
{
    struct expr *e = expr_new(p->cc, kind, first != NULL ? first->at : p->t->start, first, NULL);
    e->op = op;
    return e;
}

static struct expr *literal(struct parser *p, struct gvalue value)
{
    struct expr *e = make(p, EXPR_LITERAL, 0, NULL);
    e->value = value;
    return e;
}

struct expr *parse__variable(struct parser *p)
{
    struct expr *e = make(p, EXPR_VARIABLE, 0, NULL);
    e->symbol = parse__symbol(p);
    return e;
}

static struct expr *parse_parameter(struct parser *p)
{
    struct expr *e = make(p, EXPR_PARAMETER, 0, NULL);
    e->symbol = take(p, TOKEN_INTEGER)
                    ? symbol_intern(p->cc, &p->statement->symbols, text_since(p, p->t - 1))
                    : parse__symbol(p);
    if (e->symbol->parameter == 0) {
        APPEND(p->cc, p->statement->parameters, e->symbol);
        e->symbol->parameter = p->statement->parameters.count;
    }
    return e;
}

static struct expr *parse_arguments(struct parser *p, struct expr *e, char closer)
{
    if (take(p, closer)) return e;
    do {
        expr_add(p->cc, e, parse__expr(p));
    } while (take(p, ','));
    expect(p, closer);
    return e;
}

static struct expr *parse_property(struct parser *p, struct expr *subject)
{
    struct expr *e = make(p, EXPR_PROPERTY, 0, subject);
    e->name = parse__name(p, GRAPH_KEYS);
    return e;
}

static void parse_entry(struct parser *p, struct expr *map, struct expr *subject)
{
    struct expr *value;
    if (subject != NULL && take(p, '.')) {
        if (take(p, '*')) {
            map->op = true;
            return;
        }
        value = parse_property(p, subject);
        APPEND(p->cc, map->keys, value->name);
    } else {
        APPEND(p->cc, map->keys, parse__name(p, GRAPH_KEYS));
        if (subject != NULL && p->t->kind != ':') {
            if (p->t->kind != ',' && p->t->kind != '}')
                token_unexpected(p->cc, p->t, "':', ',' or '}'");
            p->t--;
            value = parse__variable(p);
        } else {
            expect(p, ':');
            value = parse__expr(p);
        }
    }
    expr_add(p->cc, map, value);
}

/* Parses a map literal or, with a `subject`, a map projection such as n {.name, age: 3}. */
static struct expr *parse_map(struct parser *p, struct expr *subject)
{
    struct expr *e = make(p, subject != NULL ? EXPR_MAP_PROJECTION : EXPR_MAP, 0, NULL);
    for (bool more = p->t->kind != '}'; more; more = take(p, ','))
        parse_entry(p, e, subject);
    expect(p, '}');
    parse__drop_duplicates(&e->keys, &e->args);
    if (subject != NULL) expr_add(p->cc, e, subject);
    return e;
}

static struct expr *parse_case(struct parser *p)
{
    struct expr *e = make(p, EXPR_CASE, !token_is(p->t, "WHEN"), NULL);
    if (e->op) expr_add(p->cc, e, parse__expr(p));
    expect_word(p, "WHEN");
    do {
        expr_add(p->cc, e, parse__expr(p));
        expect_word(p, "THEN");
        expr_add(p->cc, e, parse__expr(p));
    } while (take_word(p, "WHEN"));
    expr_add(p->cc, e, take_word(p, "ELSE") ? parse__expr(p) : literal(p, gv_null()));
    expect_word(p, "END");
    return e;
}

/* Returns the first '|' inside the current brackets, or NULL. */
static const struct token *find_bar(struct parser *p)
{
    const struct token *t = p->t;
    for (; t->kind != ']' && t->kind != ')' && t->kind != '|' && t->kind != TOKEN_END;
         t += t->span + 1)
        compiler_work(p->cc, 1);
    return t->kind == '|' ? t : NULL;
}

/* The form of reduce() is hard to remember, so its errors show it. */
static void check_reduce_form(struct parser *p)
{
    const char *form = "write reduce(total = 0, x IN list | total + x)";
    const struct token *bar = find_bar(p);
    if (bar == NULL)
        compiler_fail(p->cc, p->t->start, "Unknown function 'reduce' of values: %s", form);
    if (p->t[1].kind != '=')
        compiler_fail(p->cc, bar->start, "Invalid input '|' without a total: %s", form);
}

static struct expr *parse_iteration(struct parser *p, uint8_t op)
{
    struct expr *total = NULL, *initial = NULL;
    if (op == EACH_REDUCE) {
        check_reduce_form(p);
        total = parse__variable(p);
        expect(p, '=');
        initial = parse__expr(p);
        expect(p, ',');
    }
    struct expr *item = parse__variable(p), *e = make(p, EXPR_ITERATE, op, item);
    expect_word(p, "IN");
    expr_add(p->cc, e, parse__expr(p));
    struct expr *where = parse__where(p);
    if (where == NULL && op < EACH_REDUCE)
        compiler_fail(p->cc, p->t->start, "The '%s' function requires a WHERE predicate",
                      iteration_words[op]);
    expr_add(p->cc, e, where != NULL ? where : literal(p, gv_bool(true)));
    bool has_result = op == EACH_REDUCE || (op == EACH_COLLECT && p->t->kind == '|');
    if (has_result) expect(p, '|');
    expr_add(p->cc, e, has_result ? parse__expr(p) : item);
    if (op == EACH_REDUCE) {
        expr_add(p->cc, e, total);
        expr_add(p->cc, e, initial);
    }
    expect(p, op == EACH_COLLECT ? ']' : ')');
    return e;
}

/* Creates a subquery with one empty MATCH, which the caller fills in. */
static struct expr *match_subquery(struct parser *p, uint8_t op, struct clause **match_out)
{
    struct expr *e = make(p, EXPR_SUBQUERY, op, NULL);
    struct clause *match = NEW(p->cc, struct clause);
    match->kind = CLAUSE_MATCH;
    match->at = e->at;
    e->query = NEW(p->cc, struct query);
    APPEND(p->cc, e->query->branches, ((struct branch){match, match}));
    *match_out = match;
    return e;
}

static struct expr *parse_pattern_expr(struct parser *p)
{
    struct clause *match;
    struct expr *e = match_subquery(p, SUBQUERY_PATTERN, &match);
    struct path *path = parse__path(p);
    APPEND(p->cc, match->paths, path);
    e->query->is_pattern = path->shortest == SHORTEST_NO;
    if (e->query->is_pattern) return e;
    e->op = path->shortest == SHORTEST_ONE ? SUBQUERY_FIRST : SUBQUERY_COLLECT;
    subquery_return(p->cc, e, NULL);
    return e;
}

static const struct token *after_path_name(const struct token *t)
{
    return token_is_name(t) && t[1].kind == '=' ? t + 2 : t;
}

static struct expr *parse_braced_subquery(struct parser *p, uint8_t op)
{
    struct clause *match;
    struct expr *e = match_subquery(p, op, &match);
    if (after_path_name(p->t)->kind == '(')
        parse__match(p, match);
    else
        e->query = parse__query(p);
    expect(p, '}');
    return e;
}

/* [x IN list] is a comprehension, [x IN list, y] and [true IN list] are lists. */
static bool is_comprehension(struct parser *p)
{
    struct gvalue constant;
    const struct token *t = p->t;
    if (!token_is_name(t) || !token_is(t + 1, "IN") || token_constant(t, &constant)) return false;
    for (; t->kind != ']' && t->kind != ',' && t->kind != TOKEN_END; t += t->span + 1)
        compiler_work(p->cc, 1);
    return t->kind != ',';
}

static struct expr *parse_list(struct parser *p)
{
    if (is_comprehension(p)) return parse_iteration(p, EACH_COLLECT);
    if (!parse__is_pattern(after_path_name(p->t)) || find_bar(p) == NULL)
        return parse_arguments(p, make(p, EXPR_LIST, 0, NULL), ']');
    struct clause *match;
    struct expr *e = match_subquery(p, SUBQUERY_COLLECT, &match);
    parse__match(p, match);
    expect(p, '|');
    subquery_return(p->cc, e, parse__expr(p));
    expect(p, ']');
    return e;
}

static struct expr *parse_aggregate(struct parser *p, uint8_t op)
{
    struct expr *e = make(p, EXPR_AGGREGATE, op, NULL);
    if (op == AGG_COUNT && take(p, '*')) {
        expect(p, ')');
        return e;
    }
    e->distinct = take_word(p, "DISTINCT");
    uint32_t count = op >= AGG_PERCENTILE_CONT ? 2 : 1;
    expr_need_arguments(p->cc, parse_arguments(p, e, ')'), aggregate_names[op], count, count);
    return e;
}

struct bytes parse__dotted_name(struct parser *p)
{
    const struct token *first = p->t;
    do {
        parse__symbol(p);
    } while (take(p, '.'));
    return p->t == first + 1 ? first->text : text_since(p, first);
}

static struct expr *parse_exists(struct parser *p)
{
    expect(p, '(');
    struct expr *e = parse__expr(p);
    expect(p, ')');
    if (e->kind != EXPR_SUBQUERY || e->op != SUBQUERY_PATTERN)
        return make(p, EXPR_NOT, 0, make(p, EXPR_IS_NULL, 0, e));
    e->op = SUBQUERY_EXISTS;
    e->query->is_pattern = false;
    return e;
}

static struct expr *parse_call(struct parser *p)
{
    uint8_t op;
    if (take_opening(p, aggregate_names, '(', &op)) return parse_aggregate(p, op);
    if (take_opening(p, iteration_words, '(', &op)) return parse_iteration(p, op);
    if (parse__shortest_kind(p->t) != SHORTEST_NO) {
        if (p->t[1].kind == '(' && p->t[2].kind == '(') return parse_pattern_expr(p);
        compiler_fail(p->cc, p->t->start,
                      "Unknown function '%.*s' of values: give it a pattern, such as (a)-[*]->(b)",
                      QUOTED(p->t->text));
    }
    if (take_word(p, "EXISTS")) return parse_exists(p);
    if (take_opening(p, (const char *const[]){"PREV", NULL}, '(', &op)) {
        struct expr *previous = parse_arguments(p, make(p, EXPR_PREVIOUS, 0, NULL), ')');
        expr_need_arguments(p->cc, previous, "prev", 1, 1);
        return previous;
    }
    struct expr *e = make(p, EXPR_FUNCTION, 0, NULL);
    struct bytes name = parse__dotted_name(p);
    const struct gfunction *f = gfunction_find(name);
    if (f == NULL && gudf_source != NULL && gudf_source->has(name)) {
        f = &gudf_call;
        expr_add(p->cc, e, literal(p, gv_string(name)));
    }
    e->function = f;
    if (f == NULL) compiler_fail(p->cc, e->at, "Unknown function '%.*s'", QUOTED(name));
    expect(p, '(');
    return parse_arguments(p, e, ')');
}

static struct expr *parse_named(struct parser *p)
{
    uint8_t op;
    if (token_is(p->t, "RETURN") || token_is(p->t, "WHERE") || token_is(p->t, "WITH"))
        token_unexpected(p->cc, p->t, "an expression");
    if (take_word(p, "CASE")) return parse_case(p);
    if (take_opening(p, subquery_words, '{', &op)) return parse_braced_subquery(p, op);
    const struct token *after = p->t + 1;
    while (after->kind == '.' && token_is_name(after + 1))
        after += 2;
    if (after->kind == '(') return parse_call(p);
    struct expr *e = parse__variable(p);
    return take(p, '{') ? parse_map(p, e) : e;
}

static struct expr *parse_bare_atom(struct parser *p)
{
    struct gvalue constant;
    if (token_constant(p->t, &constant) && take(p, TOKEN_WORD)) return literal(p, constant);
    if (token_is_name(p->t)) return parse_named(p);
    /* parse_prefix() leaves a minus sign unconsumed only before a number. */
    bool negative = take(p, '-');
    if (token_is_number(p->t)) return literal(p, token_number(p->cc, p->t++, negative));
    if (negative) token_unexpected(p->cc, p->t, "a number");
    if (take(p, TOKEN_STRING)) return literal(p, gv_string(p->t[-1].text));
    if (take(p, '$')) return parse_parameter(p);
    if (take(p, '[')) return parse_list(p);
    if (take(p, '{')) return parse_map(p, NULL);
    if (parse__is_pattern(p->t)) return parse_pattern_expr(p);
    if (!take(p, '(')) token_unexpected(p->cc, p->t, "an expression");
    struct expr *e = parse__expr(p);
    expect(p, ')');
    return e;
}

struct expr *parse__atom(struct parser *p)
{
    uint32_t at = p->t->start, outer_height = p->height_max;
    p->height_max = 0;
    struct expr *e = parse_bare_atom(p);
    e->at = at;
    if (e->kind == EXPR_SUBQUERY) e->height = p->height_max + 1;
    if (outer_height > p->height_max) p->height_max = outer_height;
    return e;
}

static struct expr *parse_subscript(struct parser *p, struct expr *subject)
{
    struct expr *e = make(p, EXPR_OPERATE, GV_SUBSCRIPT, subject);
    expr_add(p->cc, e, p->t->kind == TOKEN_DOTS ? literal(p, gv_int(0)) : parse__expr(p));
    if (take(p, TOKEN_DOTS)) {
        e->kind = EXPR_SLICE;
        expr_add(p->cc, e, p->t->kind == ']' ? literal(p, gv_int(INT64_MAX)) : parse__expr(p));
    }
    expect(p, ']');
    return e;
}

static struct expr *measured(struct parser *p, struct expr *e)
{
    if (e->height > p->height_max) p->height_max = e->height;
    return e;
}

struct expr *parse__postfix(struct parser *p)
{
    struct expr *e = parse__atom(p);
    while (take(p, '.') || take(p, '['))
        e = p->t[-1].kind == '.' ? parse_property(p, e) : parse_subscript(p, e);
    if (p->t->kind == '{' && e->kind == EXPR_LITERAL)
        compiler_fail(
            p->cc, p->t->start,
            "Encountered unhandled type: a map projection begins with a variable, as in n {.name}");
    return measured(p, e);
}

static struct expr *parse_label_tests(struct parser *p, struct expr *subject)
{
    struct expr *all = make(p, EXPR_AND, 0, NULL);
    while (take(p, ':')) {
        struct expr *test = make(p, EXPR_HAS_LABEL, 0, subject);
        test->name = parse__name(p, GRAPH_LABELS);
        expr_add(p->cc, all, test);
    }
    return all;
}

static struct expr *parse_level(struct parser *p, enum level level);

static struct expr *parse_prefix(struct parser *p, enum level level)
{
    if (take_word(p, "NOT"))
        return make(p, EXPR_NOT, 0, parse_level(p, level > LEVEL_NOT ? level : LEVEL_NOT));
    if (take(p, '+')) return parse_level(p, LEVEL_SIGN);
    if (p->t->kind == '-' && !token_is_number(p->t + 1)) {
        p->t++;
        return make(p, EXPR_NEGATE, 0, parse_level(p, LEVEL_SIGN));
    }
    struct expr *e = parse__postfix(p);
    return p->t->kind == ':' ? parse_label_tests(p, e) : e;
}

static const struct infix *take_infix(struct parser *p, enum level level)
{
    for (size_t i = 0; i < sizeof infixes / sizeof *infixes; i++) {
        const struct infix *in = &infixes[i];
        if (in->token != p->t->kind || in->level < level ||
            (in->word != NULL && !token_is(p->t, in->word)))
            continue;
        p->t++;
        if (in->second_word != NULL) expect_word(p, in->second_word);
        return in;
    }
    return NULL;
}

static struct expr *parse_infix(struct parser *p, const struct infix *in, struct expr *left)
{
    bool continues = in->level <= LEVEL_AND && left->kind == in->kind;
    struct expr *e = continues ? left : make(p, in->kind, in->op, left);
    if (in->kind == EXPR_IS_NULL) {
        if (take_word(p, "NOT")) e = make(p, EXPR_NOT, 0, e);
        expect_word(p, "NULL");
    } else {
        expr_add(p->cc, e, parse_level(p, in->level + 1));
    }
    return e;
}

static struct expr *parse_level(struct parser *p, enum level level)
{
    descend(p);
    struct expr *e = parse_prefix(p, level), *compared = NULL;
    for (const struct infix *in; (in = take_infix(p, level)) != NULL;) {
        /* a < b < c is a < b AND b < c. */
        bool chained = in->kind == EXPR_COMPARE && compared != NULL;
        struct expr *next = parse_infix(p, in, chained ? compared : e);
        compared = in->kind == EXPR_COMPARE ? next->args.at[1] : NULL;
        e = chained ? expr_new(p->cc, EXPR_AND, e->at, e, next) : next;
    }
    p->nesting--;
    return e;
}

struct expr *parse__expr(struct parser *p)
{
    return measured(p, parse_level(p, LEVEL_OR));
}

struct expr *parse__where(struct parser *p)
{
    if (!take_word(p, "WHERE")) return NULL;
    struct expr *e = parse__expr(p);
    if (token_is(p->t, "NOT"))
        compiler_fail(
            p->cc, p->t->start,
            "Invalid usage of 'NOT' filter: write x IS NOT NULL, or put NOT before the condition");
    return e;
}
