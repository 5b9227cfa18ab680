/* engines/graph/plan/planner_priv.h: what the planner's files share. Clauses are planned in
 * planner.c, patterns in match.c, and their starting points in access.c. */
#ifndef MOON_GRAPH_PLANNER_PRIV_H
#define MOON_GRAPH_PLANNER_PRIV_H

#include "engines/graph/plan/plan.h"

/* One AND-ed term of a WHERE, or a label or property test from the pattern. */
struct condition {
    struct expr *expr;
    uint32_t waits; /* How many of the condition's variable uses are not bound yet. */
    bool placed;
};
struct conditions {
    struct condition **at;
    uint32_t count;
};
/* A variable of the pattern that is being planned. */
struct binding {
    bool pending;           /* No operator binds the variable yet. */
    struct conditions uses; /* The conditions that read the variable, once for each use. */
};

struct planner {
    struct compiler *cc;
    struct plan *plan;
    struct binding *bindings; /* Indexed by slot. */
};

/* A chain under construction. */
struct builder {
    struct planner *p;
    struct chain chain;
    bool many;        /* The chain may produce more than one row. */
    bool read, wrote; /* The chain has read or written the graph since the last Eager. */
    bool repeated;    /* The chain runs once for each row of an outer chain. */
    bool stable;      /* The graph does not change between the rows that reach a MATCH. */
    const struct clause *presorted; /* Rows arrive in the order of this clause's first sort key. */
    bool only_exists;               /* Only the existence of a row matters. */
};

struct op *plan__append(struct builder *b, const struct op_type *type, const struct clause *c);
void plan__match(struct builder *b, const struct clause *c);

struct access {
    const struct op_type *type; /* NULL if this access path is not possible. */
    struct seek seek;
    double cost;                  /* The estimated number of entities examined. */
    struct condition *implied[2]; /* The conditions that need no Filter with this access. */
};
/* Returns the cheapest way to find a node or relationship directly, without traversing from a bound
 * one. */
struct access plan__access(const struct builder *b, const struct element *e, bool is_edge);
/* Changes `a`, the query's first access, to read an index in the ORDER BY order of `next`, a WITH
 * or RETURN that wants only its first few rows. Returns false if there is no such index, or `a` is
 * better as it is. */
bool plan__order(const struct planner *p, const struct clause *next, struct access *a);
void plan__keep_cheaper(const struct planner *p, struct access *best, struct access a);
/* Estimates the share of all entities that pass the conditions whose only unbound variable is
 * `v`. */
double plan__selectivity(const struct planner *p, const struct variable *v);
/* Returns how many nodes or relationships have the label or type. A NULL name counts all. */
double plan__count(const struct planner *p, bool edges, const struct name *name);
/* Returns true if all variables that `e` reads are bound. */
bool plan__is_ready(const struct planner *p, const struct expr *e);

static inline bool expr_is(const struct expr *e, const struct variable *v)
{
    return e->kind == EXPR_VARIABLE && e->variable == v;
}

#endif
