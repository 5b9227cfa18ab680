/* engines/graph/cypher/ast.c: interns symbols and builds expressions. */
#include "engines/graph/cypher/ast.h"

#include <strings.h>

#include "shard/base/hash.h"

static struct symbol **bucket_of(const struct symbols *table, struct bytes text)
{
    return &table->buckets[hash_bytes(text) & (table->capacity - 1)];
}

struct symbol *symbol_find(const struct symbols *table, struct bytes text)
{
    struct symbol *s = table->count > 0 ? *bucket_of(table, text) : NULL;
    while (s != NULL && !bytes_equal(s->text, text))
        s = s->same_bucket;
    return s;
}

static void insert(struct symbols *table, struct symbol *s)
{
    struct symbol **bucket = bucket_of(table, s->text);
    s->same_bucket = *bucket;
    *bucket = s;
    table->count++;
}

static void grow(struct compiler *cc, struct symbols *table)
{
    struct symbols wider = {.capacity = table->capacity > 0 ? table->capacity * 4 : 16};
    wider.buckets = compiler_alloc(cc, wider.capacity * sizeof *wider.buckets);
    for (uint32_t i = 0; i < table->capacity; i++) {
        compiler_work(cc, 4);
        for (struct symbol *s = table->buckets[i], *next; s != NULL; s = next) {
            next = s->same_bucket;
            insert(&wider, s);
        }
    }
    *table = wider;
}

struct symbol *symbol_intern(struct compiler *cc, struct symbols *table, struct bytes text)
{
    compiler_work(cc, 1 + text.len / 32);
    struct symbol *s = symbol_find(table, text);
    if (s != NULL) return s;
    if (table->count == table->capacity) grow(cc, table);
    s = NEW(cc, struct symbol);
    s->text = text;
    insert(table, s);
    return s;
}

void expr_add(struct compiler *cc, struct expr *e, struct expr *arg)
{
    if (arg->height >= e->height) e->height = arg->height + 1;
    if (e->height > CYPHER_HEIGHT_MAX)
        compiler_fail(cc, e->at, "The expression chains more than %d operators: split it with WITH",
                      CYPHER_HEIGHT_MAX);
    APPEND(cc, e->args, arg);
}

struct expr *expr_new(struct compiler *cc, enum expr_kind kind, uint32_t at, struct expr *first,
                      struct expr *second)
{
    struct expr *e = NEW(cc, struct expr);
    e->kind = kind;
    e->at = at;
    if (first != NULL) expr_add(cc, e, first);
    if (second != NULL) expr_add(cc, e, second);
    return e;
}

struct expr *expr_of_variable(struct compiler *cc, struct variable *v)
{
    struct expr *e = expr_new(cc, EXPR_VARIABLE, 0, NULL, NULL);
    e->symbol = v->symbol;
    e->variable = v;
    e->types = v->types;
    return e;
}

void subquery_return(struct compiler *cc, struct expr *subquery, struct expr *result)
{
    struct branch *b = &subquery->query->branches.at[0];
    struct clause *c = NEW(cc, struct clause);
    if (result == NULL) {
        result = expr_new(cc, EXPR_VARIABLE, subquery->at, NULL, NULL);
        result->symbol = b->first->paths.at[0]->symbol = NEW(cc, struct symbol);
    }
    c->kind = CLAUSE_RETURN;
    c->at = result->at;
    APPEND(cc, c->items, ((struct item){.at = result->at, .expr = result}));
    b->last = b->first->next = c;
}

void expr_need_arguments(struct compiler *cc, const struct expr *e, const char *name, uint32_t min,
                         uint32_t max)
{
    uint32_t count = e->args.count;
    if (count < min || (count > max && max != UINT8_MAX))
        compiler_fail(cc, e->at, "Received %u arguments to function '%s', expected at %s %u", count,
                      name, count < min ? "least" : "most", count < min ? min : max);
}

bool expr_calls(const struct expr *e, const char *function)
{
    return e->kind == EXPR_FUNCTION && strcasecmp(e->function->name, function) == 0;
}
