/* engines/graph/cypher/check_clause.c: checks what each clause declares and refers to, and how
 * clauses are combined. */
#include "engines/graph/cypher/checker_priv.h"
#include "engines/graph/procedures/procedures.h"

/* Binds a pattern element to the existing variable with its name, or declares a new one. */
static void bind_element(struct checker *k, const struct clause *c, struct element *e, bool is_edge)
{
    enum gv_type type = !is_edge ? GV_NODE : e->variable_length ? GV_LIST : GV_EDGE;
    const struct expr *subquery = k->frame->subquery;
    if (e->variable_length) e->hop = check__declare(k, NULL, GV_BIT(GV_EDGE));
    e->variable = check__use(k, e->symbol);
    if (e->variable == NULL) {
        if (e->symbol != NULL && subquery != NULL && subquery->query->is_pattern)
            compiler_fail(
                k->cc, e->at,
                "'%.*s' not defined: only EXISTS { … } can bring new variables into a condition",
                QUOTED(e->symbol->text));
        e->variable = check__declare(k, e->symbol, GV_BIT(type));
        e->variable->element = e;
        e->declares = true;
        return;
    }
    if ((e->variable->types & GV_BIT(type)) == 0)
        compiler_fail(k->cc, e->at, "Type mismatch: `%.*s` is already declared, and not as %s",
                      QUOTED(e->symbol->text), gv_type_name(type));
    if (is_edge && e->variable->slot >= c->first_slot)
        compiler_fail(k->cc, e->at, "The relationship `%.*s` cannot stand twice in one pattern",
                      QUOTED(e->symbol->text));
    if (e->variable_length) {
        e->given = e->variable;
        e->variable = check__declare(k, NULL, GV_BIT(GV_LIST));
        e->variable->last_use = k->step;
    }
}

static void declare_path(struct checker *k, struct path *path)
{
    if (path->symbol == NULL) return;
    check__is_new(k, path->symbol, path->at);
    path->variable = check__declare(k, path->symbol, GV_BIT(GV_PATH));
    for (uint32_t i = 0; i < path->elements.count; i++)
        path->elements.at[i]->variable->last_use = k->step;
}

static void check_properties(struct checker *k, const struct clause *c, const struct element *e)
{
    if (e->properties != NULL && e->properties->kind == EXPR_PARAMETER && c->kind != CLAUSE_CREATE)
        compiler_fail(k->cc, e->properties->at,
                      "A parameter cannot stand for all properties here: write {key: $map.key}");
    for (uint32_t i = 0; e->properties != NULL && i < e->properties->args.count; i++) {
        const struct expr *value = e->properties->args.at[i];
        if (value->kind == EXPR_SUBQUERY && value->op == SUBQUERY_PATTERN)
            compiler_fail(
                k->cc, value->at,
                "Encountered unhandled type: no property can hold the paths of a pattern");
    }
    check__expr(k, e->properties, GV_ANY);
}

/* If `e` reads a property of a variable-length relationship, as in -[r*]->, returns that variable's
 * name. */
static struct symbol *chain_with_property(struct checker *k, const struct expr *e)
{
    compiler_work(k->cc, 1);
    if (e->kind == EXPR_PROPERTY && e->args.at[0]->kind == EXPR_VARIABLE) {
        const struct variable *v = check__use(k, e->args.at[0]->symbol);
        return v != NULL && v->element != NULL && v->element->variable_length ? v->symbol : NULL;
    }
    /* Do not look inside a comprehension or quantifier, which may rebind the name. */
    for (uint32_t i = 0; e->kind != EXPR_ITERATE && i < e->args.count; i++) {
        struct symbol *chain = chain_with_property(k, e->args.at[i]);
        if (chain != NULL) return chain;
    }
    return NULL;
}

/* As in FalkorDB, a condition on a property of a variable-length relationship applies to all its
 * relationships: e.x > 0 becomes all(e IN e WHERE e.x > 0). In openCypher it would be an error. */
static void quantify_chains(struct checker *k, struct expr **place)
{
    struct expr *condition = *place;
    if (condition->kind == EXPR_AND) {
        for (uint32_t i = 0; i < condition->args.count; i++)
            quantify_chains(k, &condition->args.at[i]);
        return;
    }
    struct symbol *chain = chain_with_property(k, condition);
    if (chain == NULL) return;
    struct expr *item = expr_new(k->cc, EXPR_VARIABLE, condition->at, NULL, NULL);
    struct expr *list = expr_new(k->cc, EXPR_VARIABLE, condition->at, NULL, NULL);
    item->symbol = list->symbol = chain;
    *place = expr_new(k->cc, EXPR_ITERATE, condition->at, item, list);
    (*place)->op = EACH_ALL;
    expr_add(k->cc, *place, condition);
    expr_add(k->cc, *place, item);
}

static void check_match(struct checker *k, struct clause *c)
{
    for (uint32_t i = 0; i < c->paths.count; i++) {
        struct path *path = c->paths.at[i];
        for (uint32_t j = 0; j < path->elements.count; j++)
            bind_element(k, c, path->elements.at[j], j % 2 == 1);
        declare_path(k, path);
    }
    for (uint32_t i = 0; i < c->paths.count; i++) {
        for (uint32_t j = 0; j < c->paths.at[i]->elements.count; j++) {
            const struct element *e = c->paths.at[i]->elements.at[j];
            check_properties(k, c, e);
            check__expr(k, e->where, GV_BIT(GV_BOOL));
        }
    }
    if (c->where != NULL) quantify_chains(k, &c->where);
    check__expr(k, c->where, GV_BIT(GV_BOOL));
}

/* True if the node pattern has only labels that its variable was declared with. */
static bool repeats_labels(struct checker *k, const struct variable *v, const struct element *e)
{
    if (e->labels.count == 0) return true;
    if (v->element == NULL || v->element->any_label) return false;
    struct names known = v->element->labels;
    for (uint32_t i = 0; i < e->labels.count; i++) {
        uint32_t at = 0;
        while (at < known.count && known.at[at] != e->labels.at[i])
            at++;
        compiler_work(k->cc, 1 + at / 8);
        if (at == known.count) return false;
    }
    return true;
}

/* In CREATE and MERGE, an already bound variable is allowed only as an end of a new
 * relationship. */
static void check_not_redeclared(struct checker *k, const struct clause *c, const struct element *e,
                                 bool is_end)
{
    const struct variable *v = check__use(k, e->symbol);
    if (v == NULL || (is_end && e->properties == NULL && repeats_labels(k, v, e))) return;
    compiler_fail(k->cc, e->at,
                  "Variable `%.*s` already declared. The bound variable '%.*s' can't be redeclared "
                  "in a %s clause: choose another name, or use SET",
                  QUOTED(e->symbol->text), QUOTED(e->symbol->text),
                  c->kind == CLAUSE_MERGE ? "MERGE" : "CREATE");
}

static void check_created(struct checker *k, const struct clause *c, const struct path *path,
                          uint32_t index)
{
    struct element *e = path->elements.at[index];
    bool is_edge = index % 2 == 1;
    check_not_redeclared(k, c, e, !is_edge && path->elements.count > 1);
    if (e->variable_length)
        compiler_fail(k->cc, e->at,
                      "Variable length relationships cannot be used in CREATE or MERGE");
    if (e->where != NULL || (!is_edge && e->any_label))
        compiler_fail(k->cc, e->at, "A pattern to create cannot have WHERE or a choice of labels");
    if (is_edge && e->labels.count != 1)
        compiler_fail(k->cc, e->at,
                      "Exactly one relationship type must be specified, as in -[:KNOWS]->");
    if (e->direction == DIRECTION_BOTH && c->kind == CLAUSE_CREATE)
        compiler_fail(k->cc, e->at, "Only directed relationships can be created");
    k->creating = e->symbol;
    k->merges_node = c->kind == CLAUSE_MERGE && !is_edge;
    check_properties(k, c, e);
    k->creating = NULL;
    bind_element(k, c, e, is_edge);
}

static void check_target(struct checker *k, const struct update *u)
{
    struct expr *e = u->entity;
    check__expr(k, e, GV_ANY);
    if (e->kind == EXPR_VARIABLE && (e->types & TYPES_ENTITY) == 0)
        compiler_fail(k->cc, e->at,
                      "Type mismatch: Update error: alias '%.*s' did not resolve to a graph entity",
                      QUOTED(e->symbol->text));
    if (u->labels.count > 0 && e->types == GV_BIT(GV_EDGE))
        compiler_fail(k->cc, e->at, CYPHER_EDGE_HAS_NO_LABELS);
    if (e->kind == EXPR_PROPERTY && (e->args.at[0]->types & ~TYPES_ENTITY) == 0)
        compiler_fail(k->cc, e->at,
                      "Type mismatch: a property has no parts that can be set: set it as a whole");
    check__expr(k, e, u->labels.count > 0 ? GV_BIT(GV_NODE) : TYPES_ENTITY);
}

static void check_updates(struct checker *k, const struct updates *updates)
{
    for (uint32_t i = 0; i < updates->count; i++) {
        const struct update *u = &updates->at[i];
        check_target(k, u);
        check__expr(k, u->computed_key, GV_BIT(GV_STRING));
        check__expr_because(k, u->value,
                            u->kind == UPDATE_PROPERTY ? GV_ANY : TYPES_ENTITY | GV_BIT(GV_MAP),
                            CYPHER_SET_NEEDS_MAP);
    }
}

/* Checks CREATE, MERGE, SET and REMOVE. The nodes of a path are created before its
 * relationships. */
static void check_write(struct checker *k, struct clause *c)
{
    for (uint32_t i = 0; i < c->paths.count; i++) {
        struct path *path = c->paths.at[i];
        for (uint32_t j = 0; j < path->elements.count; j += 2)
            check_created(k, c, path, j);
        for (uint32_t j = 1; j < path->elements.count; j += 2)
            check_created(k, c, path, j);
        declare_path(k, path);
    }
    check_updates(k, &c->on_create);
    check_updates(k, &c->updates);
}

static void check_exprs(struct checker *k, const struct clause *c, uint32_t types)
{
    for (uint32_t i = 0; i < c->exprs.count; i++)
        check__expr(k, c->exprs.at[i], types);
}

static void check_delete(struct checker *k, struct clause *c)
{
    for (uint32_t i = 0; i < c->exprs.count; i++)
        check__expr_because(k, c->exprs.at[i], TYPES_ENTITY | GV_BIT(GV_PATH) | GV_BIT(GV_LIST),
                            "DELETE can only be called on nodes, paths and relationships");
}

static void declare_items(struct checker *k, struct clause *c)
{
    for (uint32_t i = 0; i < c->items.count; i++) {
        struct item *item = &c->items.at[i];
        check__expr(k, item->expr, GV_ANY);
        check__is_new(k, item->symbol, item->at);
        item->variable = check__declare(k, item->symbol, GV_ANY);
        if (c->csv.has_header)
            item->variable->columns = compiler_alloc(k->cc, sizeof(struct columns));
    }
}

static void check_procedure(struct checker *k, struct clause *c)
{
    check_exprs(k, c, GV_ANY);
    declare_items(k, c);
    check__expr(k, c->where, GV_BIT(GV_BOOL));
    c->writes = c->procedure->writes;
    k->statement->calls_procedure = true;
}

static void check_call(struct checker *k, struct clause *c)
{
    check_exprs(k, c, GV_ANY);
    check__query(k, c->query, c, NULL);
    c->writes = c->query->writes;
    const struct clause *result = c->query->result;
    for (uint32_t i = 0; result != NULL && i < result->items.count; i++) {
        const struct item *item = &result->items.at[i];
        if (check__use(k, item->symbol) != NULL)
            compiler_fail(k->cc, item->at,
                          "Variable `%.*s` already declared in outer scope: rename it with AS",
                          QUOTED(item->symbol->text));
        item->variable->origin = item->variable->slot;
        check__export(k, item->variable);
    }
}

static void check_foreach(struct checker *k, struct clause *c)
{
    struct item *item = &c->items.at[0];
    check__expr(k, item->expr, GV_BIT(GV_LIST));
    item->variable = check__declare(k, item->symbol, GV_ANY);
    for (const struct clause *inner = c->query->branches.at[0].first; inner != NULL;
         inner = inner->next)
        if (inner->kind < CLAUSE_CREATE)
            compiler_fail(k->cc, inner->at,
                          "FOREACH takes only clauses that write: use UNWIND or CALL { … }");
    check__query(k, c->query, c, NULL);
    check__forget(k, c->scope.last);
}

static void check_index(struct checker *k, struct clause *c)
{
    if (k->statement->query->branches.at[0].first != c || c->next != NULL)
        compiler_fail(k->cc, c->at, "An index is created or dropped by a statement of its own");
    check_exprs(k, c, GV_BIT(GV_MAP));
}

static void (*const checks[CLAUSE_KIND_COUNT])(struct checker *k, struct clause *c) = {
    [CLAUSE_MATCH] = check_match,         [CLAUSE_UNWIND] = declare_items,
    [CLAUSE_WITH] = check__projection,    [CLAUSE_RETURN] = check__projection,
    [CLAUSE_PROCEDURE] = check_procedure, [CLAUSE_SUBQUERY] = check_call,
    [CLAUSE_CREATE] = check_write,        [CLAUSE_MERGE] = check_write,
    [CLAUSE_SET] = check_write,           [CLAUSE_DELETE] = check_delete,
    [CLAUSE_FOREACH] = check_foreach,     [CLAUSE_CREATE_INDEX] = check_index,
    [CLAUSE_DROP_INDEX] = check_index,
};

static void check_branch(struct checker *k, struct query *q, struct branch b)
{
    struct frame *f = k->frame;
    for (struct clause *c = b.first; c != NULL; c = c->next) {
        /* CALL { … } imports outer variables through its first WITH, and CALL (a, b) { … } through
         * its list. */
        bool called = f->owner != NULL && f->owner->kind == CLAUSE_SUBQUERY;
        f->sees_outer =
            !called || (f->owner->scoped ? f->owner->star : c == b.first && c->kind == CLAUSE_WITH);
        c->scope = (struct scope){k->last, f->floor};
        c->step = ++k->step;
        c->first_slot = k->statement->slot_count;
        c->writes = c->kind >= CLAUSE_CREATE;
        checks[c->kind](k, c);
        c->end_slot = k->statement->slot_count;
        c->declared = k->last;
        q->writes |= c->writes;
    }
    if (f->subquery == NULL && b.last->kind != CLAUSE_RETURN && b.last->kind != CLAUSE_PROCEDURE &&
        !b.last->writes)
        compiler_fail(
            k->cc, b.last->at,
            "Query cannot conclude with this clause: end it with RETURN or a clause that writes");
}

static void check_union(struct checker *k, const struct clause *first, const struct clause *other)
{
    bool same = first->kind == CLAUSE_RETURN && other->kind == CLAUSE_RETURN &&
                first->items.count == other->items.count;
    for (uint32_t i = 0; same && i < first->items.count; i++) {
        same = first->items.at[i].symbol == other->items.at[i].symbol;
        first->items.at[i].variable->types |= other->items.at[i].variable->types;
    }
    if (!same)
        compiler_fail(
            k->cc, other->at,
            "All sub queries in a UNION must have the same column names, in the same order");
}

void check__query(struct checker *k, struct query *q, const struct clause *owner,
                  struct expr *subquery)
{
    const struct variable *last = k->last;
    const struct clause *end = q->branches.at[0].last;
    for (uint32_t i = 0; i < q->branches.count; i++) {
        uint32_t slot = k->statement->slot_count;
        struct frame f = {.outer = k->frame,
                          .first_slot = slot,
                          .floor = slot,
                          .owner = owner,
                          .subquery = subquery};
        k->frame = &f;
        check_branch(k, q, q->branches.at[i]);
        k->frame = f.outer;
        check__forget(k, last);
        if (i > 0) check_union(k, end, q->branches.at[i].last);
    }
    bool yields = end->kind == CLAUSE_PROCEDURE && k->frame == NULL && end->items.count > 0;
    if (end->kind == CLAUSE_RETURN || yields) q->result = end;
}

void cypher_check(struct compiler *cc, struct statement *s)
{
    struct checker k = {.cc = cc, .statement = s};
    check__query(&k, s->query, NULL, NULL);
}
