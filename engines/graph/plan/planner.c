/* engines/graph/plan/planner.c: turns clauses into operators. In Cypher a clause sees all writes of
 * earlier clauses and none of later ones, but rows flow through the operators one at a time. So
 * where several rows may pass, an Eager operator, which buffers all rows, separates a writing
 * clause from its neighbours. */
#include "engines/graph/plan/planner_priv.h"

static void plan_query(struct builder *b, const struct query *q);

struct op *plan__append(struct builder *b, const struct op_type *type, const struct clause *c)
{
    struct op *op = NEW(b->p->cc, struct op);
    op->type = type;
    op->clause = c;
    op->index = b->p->plan->op_count++;
    if (op->index >= PLAN_OPERATORS_MAX && c != NULL)
        compiler_fail(
            b->p->cc, c->at,
            "The query needs more than %d operators: send its data as a parameter and UNWIND it",
            PLAN_OPERATORS_MAX);
    op->previous = b->chain.last;
    *(op->previous != NULL ? &op->previous->next : &b->chain.first) = op;
    b->chain.last = op;
    return op;
}

static void add_input(struct op *owner, struct builder *input)
{
    struct op *sink = plan__append(input, &op_sink, NULL);
    sink->owner = owner;
    sink->index = owner->index;
    APPEND(input->p->cc, owner->inputs, input->chain);
}

/* Makes the chain built so far the input of a new operator, which begins a new chain. */
static struct op *wrap(struct builder *b, const struct op_type *type, const struct clause *c)
{
    struct builder input = *b;
    b->chain = (struct chain){0};
    struct op *op = plan__append(b, type, c);
    add_input(op, &input);
    return op;
}

/* Returns a builder for a chain that runs once for each row of `b`. */
static struct builder nested(const struct builder *b, bool writes)
{
    return (struct builder){
        .p = b->p, .repeated = b->repeated || b->many, .stable = b->stable && !writes};
}

static void add_live_slots(struct builder *b, struct slots *slots, struct scope scope,
                           uint32_t step)
{
    for (const struct variable *v = scope.last; v != NULL && v->slot >= scope.floor;
         v = v->previous) {
        compiler_work(b->p->cc, 1);
        if (v->last_use >= step) APPEND(b->p->cc, *slots, v->slot);
    }
}

static bool has_subquery_or_variable(struct builder *b, const struct expr *e)
{
    compiler_work(b->p->cc, 1);
    for (uint32_t i = 0; i < e->args.count; i++)
        if (has_subquery_or_variable(b, e->args.at[i])) return true;
    return e->kind == EXPR_SUBQUERY || e->kind == EXPR_VARIABLE;
}

static void separate_writes(struct builder *b, const struct clause *c)
{
    if (b->many && (b->wrote || (b->read && c->writes))) {
        add_live_slots(b, &wrap(b, &op_eager, c)->slots, c->scope, c->step);
        b->read = false;
    }
    /* An UNWIND with a single input row does all its reading before it emits the first row, so it
     * needs no Eager. */
    b->read = c->kind != CLAUSE_UNWIND ||
              (b->many && (b->read || has_subquery_or_variable(b, c->items.at[0].expr)));
    b->wrote = c->writes;
}

static void plan_where(struct builder *b, const struct clause *c)
{
    if (c->where == NULL) return;
    struct op *op = plan__append(b, &op_filter, c);
    APPEND(b->p->cc, op->conditions, c->where);
}

/* If the rows of a MATCH (n:Label) or ()-[r:TYPE]->() are only counted, plans it as a lookup of the
 * graph's stored counts. */
static bool plan_count(struct builder *b, const struct clause *c)
{
    const struct clause *next = c->next;
    if (b->chain.first != NULL || b->p->plan->no_optimizer || c->where != NULL ||
        c->paths.count != 1)
        return false;
    if (next == NULL || next->items.count != 1 || next->aggregates.count != 1) return false;
    const struct path *path = c->paths.at[0];
    const struct element *counted = path->elements.at[path->elements.count / 2];
    const struct expr *e = next->aggregates.at[0];
    if (e->op != AGG_COUNT || (e->args.count > 0 && !expr_is(e->args.at[0], counted->variable)))
        return false;
    if (path->elements.count > 3 || counted->variable_length ||
        counted->direction == DIRECTION_BOTH)
        return false;
    for (uint32_t i = 0; i < path->elements.count; i++) {
        const struct element *part = path->elements.at[i];
        if (!part->declares || part->properties != NULL || part->where != NULL ||
            part->labels.count > (part == counted))
            return false;
    }
    plan__append(b, &op_count_store, next)->seek =
        (struct seek){.variable = counted->variable,
                      .edges = path->elements.count > 1,
                      .label = counted->labels.count > 0 ? counted->labels.at[0] : NULL};
    return true;
}

static struct op *plan_nested_match(struct builder *b, const struct op_type *type,
                                    const struct clause *c)
{
    struct builder inner = nested(b, c->writes);
    plan__match(&inner, c);
    struct op *op = plan__append(b, type, c);
    add_input(op, &inner);
    b->many = true;
    return op;
}

static void plan_merge(struct builder *b, const struct clause *c)
{
    struct op *op = plan_nested_match(b, &op_merge, c);
    add_live_slots(b, &op->slots, (struct scope){c->declared, c->first_slot}, c->step);
}

const struct clause *plan_limit_of(const struct clause *c)
{
    if (c->limit != NULL) return c;
    const struct clause *next = c->next;
    bool passes_all = c->skip == NULL && c->where == NULL && next != NULL && !next->distinct &&
                      next->aggregates.count == 0 && next->order.count == 0;
    return passes_all && next->limit != NULL ? next : NULL;
}

static void plan_projection(struct builder *b, const struct clause *c)
{
    bool counted = b->chain.last != NULL && b->chain.last->type == &op_count_store;
    if (c->aggregates.count > 0 && !counted)
        wrap(b, &op_aggregate, c);
    else
        plan__append(b, &op_project, c);
    if (c->distinct) wrap(b, &op_distinct, c);
    if (c->order.count > 0) {
        struct op *sort = wrap(b, &op_sort, c);
        sort->is_presorted = b->presorted == c;
        for (uint32_t i = 0; i < c->items.count; i++)
            APPEND(b->p->cc, sort->slots, c->items.at[i].variable->slot);
        add_live_slots(b, &sort->slots, c->scope, c->where_step);
    }
    if (c->skip != NULL) wrap(b, &op_skip, c);
    if (c->limit != NULL) wrap(b, &op_limit, c);
    plan_where(b, c);
}

static void plan_nested_query(struct builder *b, const struct op_type *type, const struct clause *c)
{
    struct builder inner = nested(b, c->writes);
    plan_query(&inner, c->query);
    add_input(plan__append(b, type, c), &inner);
    b->many |= c->query->result != NULL;
}

static void plan_clause(struct builder *b, const struct clause *c)
{
    switch (c->kind) {
    case CLAUSE_MATCH:
        if (c->optional)
            plan_nested_match(b, &op_optional, c);
        else if (!plan_count(b, c))
            plan__match(b, c);
        break;
    case CLAUSE_UNWIND:
    case CLAUSE_PROCEDURE:
        plan__append(b,
                     c->kind != CLAUSE_UNWIND ? &op_procedure
                     : c->csv.separator != 0  ? &op_load_csv
                                              : &op_unwind,
                     c);
        plan_where(b, c);
        b->many = true;
        break;
    case CLAUSE_WITH:
    case CLAUSE_RETURN:
        plan_projection(b, c);
        break;
    case CLAUSE_SUBQUERY:
        plan_nested_query(b, &op_call, c);
        break;
    case CLAUSE_FOREACH:
        plan_nested_query(b, &op_foreach, c);
        break;
    case CLAUSE_MERGE:
        plan_merge(b, c);
        break;
    case CLAUSE_CREATE:
        plan__append(b, &op_create, c);
        break;
    case CLAUSE_SET:
        plan__append(b, &op_update, c);
        break;
    case CLAUSE_DELETE:
        plan__append(b, &op_delete, c);
        break;
    case CLAUSE_CREATE_INDEX:
        plan__append(b, &op_create_index, c);
        break;
    case CLAUSE_DROP_INDEX:
        plan__append(b, &op_drop_index, c);
        break;
    case CLAUSE_KIND_COUNT:
        break;
    }
}

static void plan_branch(struct builder *b, struct branch branch)
{
    for (const struct clause *c = branch.first; c != NULL; c = c->next) {
        separate_writes(b, c);
        plan_clause(b, c);
        while (c->kind == CLAUSE_CREATE && c->next != NULL && c->next->kind == CLAUSE_CREATE)
            c = c->next;
    }
}

static void plan_query(struct builder *b, const struct query *q)
{
    if (q->branches.count == 1) {
        plan_branch(b, q->branches.at[0]);
        return;
    }
    struct op *op = plan__append(b, &op_union, q->result);
    op->query = q;
    for (uint32_t i = 0; i < q->branches.count; i++) {
        struct builder inner = nested(b, false);
        plan_branch(&inner, q->branches.at[i]);
        add_input(op, &inner);
    }
    if (q->distinct) wrap(b, &op_distinct, q->result);
}

static const struct op *plan_subquery(struct planner *p, const struct expr *e)
{
    struct builder b = {.p = p,
                        .repeated = true,
                        .stable = !p->plan->statement->query->writes,
                        .only_exists = e->op == SUBQUERY_EXISTS || e->op == SUBQUERY_PATTERN};
    plan_query(&b, e->query);
    struct op *op = wrap(&b, &op_subquery, NULL);
    op->subquery = e;
    return op;
}

void plan_build(struct compiler *cc, struct plan *plan)
{
    const struct statement *s = plan->statement;
    struct planner p = {cc, plan, compiler_alloc(cc, s->slot_count * sizeof *p.bindings)};
    plan->name_ids = compiler_alloc(cc, s->names.count * sizeof *plan->name_ids);
    for (uint32_t i = 0; i < s->names.count; i++) {
        compiler_work(cc, 2);
        plan->name_ids[i] =
            graph_name_find(cc->c->txn, s->names.at[i]->kind, s->names.at[i]->symbol->text);
    }
    plan->subqueries = compiler_alloc(cc, s->subqueries.count * sizeof *plan->subqueries);
    for (uint32_t i = 0; i < s->subqueries.count; i++)
        plan->subqueries[i] = plan_subquery(&p, s->subqueries.at[i]);
    struct builder b = {.p = &p, .stable = true};
    plan_query(&b, s->query);
    plan__append(&b, &op_results, s->query->result);
    plan->main = b.chain;
}
