/* engines/graph/cypher/parse_clause.c: parses clauses, queries, and the statement as a whole. */
#include "engines/graph/cypher/parser_priv.h"
#include "engines/graph/procedures/procedures.h"

static void parse_paths(struct parser *p, struct clause *c)
{
    do {
        APPEND(p->cc, c->paths, parse__path(p));
    } while (take(p, ','));
}

static void parse_exprs(struct parser *p, struct clause *c)
{
    do {
        APPEND(p->cc, c->exprs, parse__expr(p));
    } while (take(p, ','));
}

void parse__match(struct parser *p, struct clause *c)
{
    parse_paths(p, c);
    c->where = parse__where(p);
}

static void parse_unwind(struct parser *p, struct clause *c)
{
    struct item item = {.expr = parse__expr(p)};
    expect_word(p, "AS");
    item.at = p->t->start;
    item.symbol = parse__symbol(p);
    APPEND(p->cc, c->items, item);
}

static void parse_load_csv(struct parser *p, struct clause *c)
{
    expect_word(p, "CSV");
    c->csv.has_header = take_word(p, "WITH");
    if (c->csv.has_header) expect_word(p, "HEADERS");
    expect_word(p, "FROM");
    parse_unwind(p, c);
    c->csv.separator = ',';
    if (!take_word(p, "FIELDTERMINATOR")) return;
    if (!take(p, TOKEN_STRING)) token_unexpected(p->cc, p->t, "a string");
    struct bytes text = p->t[-1].text;
    if (text.len != 1 || strchr("\"\r\n", text.data[0]) != NULL)
        compiler_fail(
            p->cc, p->t[-1].start,
            "CSV field terminator can only be one character wide, and no quote or line end");
    c->csv.separator = text.data[0];
}

static struct item parse_item(struct parser *p)
{
    const struct token *first = p->t;
    struct item item = {.at = first->start, .expr = parse__expr(p), .named = true};
    if (take_word(p, "AS")) {
        item.symbol = parse__symbol(p);
    } else if (item.expr->kind == EXPR_VARIABLE) {
        item.symbol = item.expr->symbol;
    } else {
        item.symbol = symbol_intern(p->cc, &p->statement->symbols, text_since(p, first));
        item.named = false;
    }
    return item;
}

static void parse_projection(struct parser *p, struct clause *c)
{
    c->distinct = take_word(p, "DISTINCT");
    c->star = take(p, '*');
    for (bool more = !c->star || take(p, ','); more; more = take(p, ','))
        APPEND(p->cc, c->items, parse_item(p));
    if (take_word(p, "ORDER")) {
        expect_word(p, "BY");
        do {
            struct sort_key key = {.expr = parse__expr(p)};
            if (!take_word(p, "ASC") && !take_word(p, "ASCENDING"))
                key.descending = take_word(p, "DESC") || take_word(p, "DESCENDING");
            APPEND(p->cc, c->order, key);
        } while (take(p, ','));
    }
    if (take_word(p, "SKIP") || take_word(p, "OFFSET")) c->skip = parse__expr(p);
    if (take_word(p, "LIMIT")) c->limit = parse__expr(p);
    if (c->kind == CLAUSE_WITH) c->where = parse__where(p);
}

static struct update parse_update(struct parser *p, bool removes)
{
    struct expr *target = parse__postfix(p);
    struct update u = {.kind = UPDATE_PROPERTY, .entity = target};
    if (p->t->kind == ':') {
        u.kind = removes ? UPDATE_REMOVE_LABELS : UPDATE_ADD_LABELS;
        while (take(p, ':'))
            APPEND(p->cc, u.labels, parse__name(p, GRAPH_LABELS));
        return u;
    }
    if (target->kind == EXPR_PROPERTY)
        u.key = target->name;
    else if (target->kind == EXPR_OPERATE && target->op == GV_SUBSCRIPT)
        u.computed_key = target->args.at[1];
    else if (removes)
        token_unexpected(p->cc, p->t, "a property or a label to remove");
    else
        u.kind = take(p, TOKEN_PLUS_ASSIGN) ? UPDATE_MERGE : UPDATE_REPLACE;
    if (u.kind == UPDATE_PROPERTY) u.entity = target->args.at[0];
    if (removes) return u;
    if (u.kind != UPDATE_MERGE) expect(p, '=');
    u.value = parse__expr(p);
    return u;
}

static void parse_updates(struct parser *p, struct updates *updates, bool removes)
{
    do {
        APPEND(p->cc, *updates, parse_update(p, removes));
    } while (take(p, ','));
}

static void parse_set(struct parser *p, struct clause *c)
{
    parse_updates(p, &c->updates, false);
}

static void parse_remove(struct parser *p, struct clause *c)
{
    parse_updates(p, &c->updates, true);
}

static void parse_detach(struct parser *p, struct clause *c)
{
    expect_word(p, "DELETE");
    parse_exprs(p, c);
}

static void parse_merge(struct parser *p, struct clause *c)
{
    APPEND(p->cc, c->paths, parse__path(p));
    while (take_word(p, "ON")) {
        bool on_create = take_word(p, "CREATE");
        if (!on_create && !take_word(p, "MATCH")) token_unexpected(p->cc, p->t, "CREATE or MATCH");
        expect_word(p, "SET");
        parse_updates(p, on_create ? &c->on_create : &c->updates, false);
    }
}

static void parse_foreach(struct parser *p, struct clause *c)
{
    expect(p, '(');
    struct item item = {.at = p->t->start};
    item.symbol = parse__symbol(p);
    expect_word(p, "IN");
    item.expr = parse__expr(p);
    APPEND(p->cc, c->items, item);
    expect(p, '|');
    c->query = parse__query(p);
    expect(p, ')');
}

static struct item parse_yield(struct parser *p, const struct gprocedure *procedure)
{
    struct item item = {.at = p->t->start, .named = true};
    item.symbol = parse__symbol(p);
    for (;; item.column++) {
        const char *column = procedure->columns[item.column];
        if (column == NULL)
            compiler_fail(p->cc, item.at, "Procedure `%s` does not yield output `%.*s`",
                          procedure->name, QUOTED(item.symbol->text));
        if (bytes_is(item.symbol->text, column)) break;
    }
    if (take_word(p, "AS")) item.symbol = parse__symbol(p);
    return item;
}

static void parse_procedure(struct parser *p, struct clause *c)
{
    uint32_t at = p->t->start;
    struct bytes name = parse__dotted_name(p);
    const struct gprocedure *procedure = c->procedure = gprocedure_find(name);
    if (procedure == NULL)
        compiler_fail_as(p->cc, "ProcedureError", at,
                         "Procedure `%.*s` is not registered: CALL dbms.procedures() lists them",
                         QUOTED(name));
    if (take(p, '(') && !take(p, ')')) {
        parse_exprs(p, c);
        expect(p, ')');
    }
    bool few = c->exprs.count < procedure->args_min;
    if (few || (c->exprs.count > procedure->args_max && procedure->args_max != UINT8_MAX))
        compiler_fail(p->cc, at, "Procedure `%s` takes at %s %d arguments, got %u", procedure->name,
                      few ? "least" : "most", few ? procedure->args_min : procedure->args_max,
                      c->exprs.count);
    if (take_word(p, "YIELD") && !take(p, '*')) {
        do {
            APPEND(p->cc, c->items, parse_yield(p, procedure));
        } while (take(p, ','));
    } else {
        for (uint32_t i = 0; procedure->columns[i] != NULL; i++) {
            struct symbol *s =
                symbol_intern(p->cc, &p->statement->symbols, bytes_of(procedure->columns[i]));
            APPEND(p->cc, c->items,
                   ((struct item){.at = at, .symbol = s, .named = true, .column = i}));
        }
    }
    c->where = parse__where(p);
}

static void parse_call(struct parser *p, struct clause *c)
{
    if (token_is_name(p->t)) {
        parse_procedure(p, c);
        return;
    }
    c->kind = CLAUSE_SUBQUERY;
    c->scoped = take(p, '(');
    if (c->scoped) {
        c->star = take(p, '*');
        for (bool more = token_is_name(p->t); more; more = take(p, ','))
            APPEND(p->cc, c->exprs, parse__variable(p));
        expect(p, ')');
    }
    expect(p, '{');
    c->query = parse__query(p);
    expect(p, '}');
}

/* Parses `FOR (n:Label) ON` or `FOR ()-[r:TYPE]-() ON`, and returns the variable. */
static const struct symbol *parse_index_subject(struct parser *p, struct graph_index_spec *spec)
{
    expect_word(p, "FOR");
    const struct path *path = parse__path(p);
    spec->edges = path->elements.count > 1;
    const struct element *e = path->elements.at[spec->edges];
    if (!spec->edges && e->labels.count == 0)
        token_unexpected(p->cc, p->t - 1, "a label, as in FOR (n:Label)");
    if (path->elements.count > 3 || e->labels.count != 1 || e->symbol == NULL)
        compiler_fail(p->cc, path->at, "An index is FOR (n:Label) or FOR ()-[r:TYPE]-()");
    spec->label = e->labels.at[0]->symbol->text;
    expect_word(p, "ON");
    take_word(p, "EACH");
    return e->symbol;
}

/* Reads n.key, or the key alone if there is no subject. */
static struct bytes parse_index_key(struct parser *p, const struct symbol *subject)
{
    const struct token *first = p->t;
    if (!token_is_name(first)) token_unexpected(p->cc, first, "an identifier");
    const struct symbol *name = parse__symbol(p);
    if (subject == NULL) return name->text;
    if (p->t->kind == TOKEN_FLOAT && p->cc->text.data[p->t->start] == '.') {
        /* The lexer reads n.1 as `n` and the number `.1`. Point the error at the digits. */
        struct token digits = *p->t;
        digits.start++;
        token_unexpected(p->cc, &digits, "a property name");
    }
    expect(p, '.');
    if (!token_is_name(p->t)) token_unexpected(p->cc, p->t, "a property name");
    if (name != subject)
        compiler_fail(p->cc, first->start, "'%.*s' not defined: use the variable named after FOR",
                      QUOTED(name->text));
    return parse__symbol(p)->text;
}

static void parse_index(struct parser *p, struct clause *c)
{
    struct graph_index_spec spec = {.kind = GRAPH_INDEX_RANGE};
    if (token_is(p->t, "CONSTRAINT"))
        compiler_fail(p->cc, c->at,
                      "Invalid constraint command use the GRAPH.CONSTRAINT command instead");
    if (take_word(p, "FULLTEXT"))
        spec.kind = GRAPH_INDEX_FULLTEXT;
    else if (take_word(p, "VECTOR"))
        spec.kind = GRAPH_INDEX_VECTOR;
    else
        take_word(p, "RANGE");
    expect_word(p, "INDEX");
    if (token_is_name(p->t) && (token_is(p->t + 1, "FOR") || token_is(p->t + 1, "IF")))
        p->t++; /* Skip the index's name: indexes are identified by label and property. */
    spec.lenient = take_word(p, "IF");
    if (spec.lenient && c->kind == CLAUSE_CREATE_INDEX) expect_word(p, "NOT");
    if (spec.lenient) expect_word(p, "EXISTS");
    const struct symbol *subject = NULL;
    if (take_word(p, "ON")) {
        expect(p, ':');
        spec.label = parse__symbol(p)->text;
        spec.or_edges = c->kind == CLAUSE_DROP_INDEX;
    } else {
        subject = parse_index_subject(p, &spec);
    }
    int closer = take(p, '[') ? ']' : take(p, '(') ? ')' : 0;
    do {
        spec.key = parse_index_key(p, subject);
        APPEND(p->cc, c->indexes, spec);
    } while (take(p, ','));
    if (closer != 0 && !take(p, closer))
        token_unexpected(p->cc, p->t, closer == ')' ? "',' or ')'" : "',' or ']'");
    if (take_word(p, "OPTIONS")) APPEND(p->cc, c->exprs, parse__expr(p));
}

static void parse_create(struct parser *p, struct clause *c)
{
    if (p->t->kind == TOKEN_WORD && token_is_name(p->t + 1)) {
        c->kind = CLAUSE_CREATE_INDEX;
        parse_index(p, c);
    } else {
        parse_paths(p, c);
    }
}

static const struct {
    const char *keyword;
    enum clause_kind kind;
    void (*parse)(struct parser *p, struct clause *c);
} clauses[] = {
    {"MATCH", CLAUSE_MATCH, parse__match},    {"RETURN", CLAUSE_RETURN, parse_projection},
    {"WITH", CLAUSE_WITH, parse_projection},  {"UNWIND", CLAUSE_UNWIND, parse_unwind},
    {"CREATE", CLAUSE_CREATE, parse_create},  {"MERGE", CLAUSE_MERGE, parse_merge},
    {"SET", CLAUSE_SET, parse_set},           {"REMOVE", CLAUSE_SET, parse_remove},
    {"DELETE", CLAUSE_DELETE, parse_exprs},   {"DETACH", CLAUSE_DELETE, parse_detach},
    {"CALL", CLAUSE_PROCEDURE, parse_call},   {"FOREACH", CLAUSE_FOREACH, parse_foreach},
    {"DROP", CLAUSE_DROP_INDEX, parse_index}, {"LOAD", CLAUSE_UNWIND, parse_load_csv},
};

static struct clause *parse_clause(struct parser *p)
{
    struct clause *c = NEW(p->cc, struct clause);
    c->at = p->t->start;
    c->optional = take_word(p, "OPTIONAL");
    if (c->optional && !token_is(p->t, "MATCH")) token_unexpected(p->cc, p->t, "MATCH");
    for (size_t i = 0; i < sizeof clauses / sizeof *clauses; i++) {
        if (!take_word(p, clauses[i].keyword)) continue;
        c->kind = clauses[i].kind;
        clauses[i].parse(p, c);
        return c;
    }
    token_unexpected(p->cc, p->t, "a clause such as MATCH, WITH, CREATE or RETURN");
}

static bool begins_clause(const struct token *t)
{
    for (size_t i = 0; i < sizeof clauses / sizeof *clauses; i++)
        if (token_is(t, clauses[i].keyword)) return true;
    return token_is(t, "OPTIONAL");
}

static bool ends_branch(const struct token *t)
{
    return t->kind == TOKEN_END || t->kind == ';' || t->kind == '}' || t->kind == ')' ||
           token_is(t, "UNION");
}

struct query *parse__query(struct parser *p)
{
    descend(p);
    struct query *q = NEW(p->cc, struct query);
    for (;;) {
        struct branch b;
        b.first = b.last = parse_clause(p);
        for (; b.last->kind != CLAUSE_RETURN && !ends_branch(p->t); b.last = b.last->next)
            b.last->next = parse_clause(p);
        if (begins_clause(p->t))
            compiler_fail(p->cc, p->t->start,
                          "Unexpected clause following RETURN: write WITH in its place to go on");
        APPEND(p->cc, q->branches, b);
        if (!take_word(p, "UNION")) break;
        bool distinct = !take_word(p, "ALL");
        if (q->branches.count > 1 && distinct != q->distinct)
            compiler_fail(p->cc, p->t[-1].start, "Invalid combination of UNION and UNION ALL");
        q->distinct = distinct;
    }
    p->nesting--;
    return q;
}

/* Reads all tokens into the scratch pool. Brackets are paired regardless of their type; the parser
 * reports mismatches. */
static const struct token *read_tokens(struct compiler *cc)
{
    uint32_t open[CYPHER_NESTING_MAX], depth = 0;
    struct token *tokens = NULL;
    for (uint32_t i = 0;; i++) {
        tokens = gpool_room(cc->c, &cc->c->scratch, tokens, i, sizeof *tokens);
        if (tokens == NULL) compiler_abort(cc);
        tokens[i] = token_read(cc, i > 0 ? tokens[i - 1].end : 0);
        int kind = tokens[i].kind;
        if (kind == TOKEN_END) return tokens;
        if (kind == '(' || kind == '[' || kind == '{') {
            if (depth == CYPHER_NESTING_MAX)
                compiler_fail(cc, tokens[i].start, "Brackets are nested more than %d levels deep",
                              CYPHER_NESTING_MAX);
            open[depth++] = i;
        } else if (depth > 0 && (kind == ')' || kind == ']' || kind == '}')) {
            depth--;
            tokens[open[depth]].span = i - open[depth];
        }
    }
}

void cypher_parse(struct compiler *cc, struct statement *out)
{
    struct gpool mark = cc->c->scratch;
    struct parser p = {.cc = cc, .statement = out, .t = read_tokens(cc)};
    if (p.t->kind == TOKEN_END)
        compiler_fail(cc, 0, "Error: empty query. Send a statement such as RETURN 1");
    out->query = parse__query(&p);
    if (p.t->kind != TOKEN_END && p.t->kind != ';')
        token_unexpected(cc, p.t, "the end of the query");
    while (take(&p, ';'))
        compiler_work(cc, 1);
    if (p.t->kind != TOKEN_END)
        compiler_fail(
            cc, p.t->start,
            "A query with more than one statement is not supported: send one statement at a time");
    gpool_rewind(cc->c, &cc->c->scratch, mark);
}
