/* engines/graph/cypher/scope.c: resolves names to variables. */
#include "engines/graph/cypher/checker_priv.h"

void check__export(struct checker *k, struct variable *v)
{
    v->previous = k->last;
    k->last = v;
    v->shadowed = v->symbol->variable;
    v->symbol->variable = v;
}

struct variable *check__declare(struct checker *k, struct symbol *symbol, uint32_t types)
{
    struct variable *v = NEW(k->cc, struct variable);
    v->symbol = symbol;
    v->types = types;
    v->slot = v->origin = k->statement->slot_count++;
    if (symbol != NULL) check__export(k, v);
    return v;
}

void check__forget(struct checker *k, const struct variable *last)
{
    for (; k->last != last; k->last = k->last->previous)
        k->last->symbol->variable = k->last->shadowed;
}

static bool imports(const struct frame *f, const struct variable *v)
{
    for (uint32_t i = 0; f->owner != NULL && i < f->owner->exprs.count; i++)
        if (f->owner->exprs.at[i]->variable == v) return true;
    return f->sees_outer;
}

static bool is_visible(const struct frame *f, const struct variable *v)
{
    for (; v->slot < f->first_slot; f = f->outer)
        if (!imports(f, v)) return false;
    return v->slot >= f->floor;
}

struct variable *check__use(struct checker *k, const struct symbol *symbol)
{
    struct variable *v = symbol != NULL ? symbol->variable : NULL;
    for (; v != NULL && !is_visible(k->frame, v); v = v->shadowed)
        compiler_work(k->cc, 1);
    if (v == NULL) return NULL;
    v->last_use = k->step;
    for (struct frame *f = k->frame; v->slot < f->first_slot; f = f->outer) {
        if (f->subquery == NULL) continue;
        struct expr *captured = expr_of_variable(k->cc, v);
        captured->at = f->subquery->at;
        APPEND(k->cc, f->subquery->args, captured);
    }
    return v;
}

void check__is_new(struct checker *k, const struct symbol *symbol, uint32_t at)
{
    if (check__use(k, symbol) != NULL)
        compiler_fail(k->cc, at, "Variable `%.*s` already declared: choose another name",
                      QUOTED(symbol->text));
}
