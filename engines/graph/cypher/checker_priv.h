/* engines/graph/cypher/checker_priv.h: the checker's scopes and types. Slots are assigned in rising
 * order, so "declared before the last WITH" and "declared outside this subquery" are comparisons of
 * numbers. */
#ifndef MOON_GRAPH_CHECKER_PRIV_H
#define MOON_GRAPH_CHECKER_PRIV_H

#include "engines/graph/cypher/ast.h"

#define TYPES_ENTITY (GV_BIT(GV_NODE) | GV_BIT(GV_EDGE))

/* The branch of a query that is being checked. */
struct frame {
    struct frame *outer;
    uint32_t first_slot; /* Lower slots belong to outer frames. */
    uint32_t floor;      /* A WITH has dropped this frame's variables below this slot. */
    bool sees_outer;
    const struct clause *owner; /* The enclosing CALL or FOREACH, or NULL. */
    struct expr *subquery;      /* The enclosing subquery expression, or NULL. */
};

struct checker {
    struct compiler *cc;
    struct statement *statement;
    struct frame *frame;
    struct variable *last;
    uint32_t step;
    /* The list that collects aggregates, or NULL where none are allowed. */
    struct exprs *aggregates;
    /* The reason why aggregates are not allowed here, if there is a special one. */
    const char *no_aggregates;
    /* The name of the element being created, while its properties are checked. */
    const struct symbol *creating;
    bool merges_node; /* The element being created is a node of a MERGE. */
};

/* scope.c */
struct variable *check__declare(struct checker *k, struct symbol *symbol, uint32_t types);
/* Puts a variable of a finished subquery back in scope. */
void check__export(struct checker *k, struct variable *v);
/* Takes all variables declared after `last` out of scope. */
void check__forget(struct checker *k, const struct variable *last);
/* Returns the variable of that name and marks it as used, or NULL if none is in scope. */
struct variable *check__use(struct checker *k, const struct symbol *symbol);
void check__is_new(struct checker *k, const struct symbol *symbol, uint32_t at);

/* Checks that `e`, which may be NULL, can have one of the types (check_expr.c). */
void check__expr(struct checker *k, struct expr *e, uint32_t types);
/* Like check__expr(), and adds the sentence `why` to a type mismatch error. */
void check__expr_because(struct checker *k, struct expr *e, uint32_t types, const char *why);

/* check_projection.c */
void check__projection(struct checker *k, struct clause *c);

/* check_clause.c */
void check__query(struct checker *k, struct query *q, const struct clause *owner,
                  struct expr *subquery);

#endif
