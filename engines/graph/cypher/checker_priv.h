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
    const char *no_aggregates;     /* Says why none are allowed, if there is a special reason. */
    const struct symbol *creating; /* The name of the new element whose properties are checked. */
    bool merges_node;              /* That element is a node of a MERGE. */
};

/* scope.c */
struct variable *check__declare(struct checker *k, struct symbol *symbol, uint32_t types);
/* Puts a variable of a finished subquery back in scope. */
void check__export(struct checker *k, struct variable *v);
/* Ends the scope of all that were declared after `last`. */
void check__forget(struct checker *k, const struct variable *last);
/* Returns the variable of that name and marks it as used, or NULL if none is in scope. */
struct variable *check__use(struct checker *k, const struct symbol *symbol);
void check__is_new(struct checker *k, const struct symbol *symbol, uint32_t at);

/* check_expr.c. `e` may be NULL; it must be able to have one of the types. */
void check__expr(struct checker *k, struct expr *e, uint32_t types);
/* The same with a sentence that the error adds to the mismatch. */
void check__expr_because(struct checker *k, struct expr *e, uint32_t types, const char *why);

/* check_projection.c */
void check__projection(struct checker *k, struct clause *c);

/* check_clause.c */
void check__query(struct checker *k, struct query *q, const struct clause *owner,
                  struct expr *subquery);

#endif
