/* engines/graph/plan/planner_priv.h: the planner: clauses in planner.c, patterns in match.c, where they start in access.c. */
#ifndef MOON_GRAPH_PLANNER_PRIV_H
#define MOON_GRAPH_PLANNER_PRIV_H

#include "engines/graph/plan/plan.h"

/* One of the terms that AND joins in a WHERE, or a label or property of the pattern. */
struct condition {
    struct expr *expr;
    uint32_t waits; /* uses of variables that are not bound yet */
    bool placed;
};
struct conditions {
    struct condition **at;
    uint32_t count;
};
/* A variable of the pattern that is being planned. */
struct binding {
    bool pending;           /* no operator sets it yet */
    struct conditions uses; /* a condition for each time that it is read */
};

struct planner {
    struct compiler *cc;
    struct plan *plan;
    struct binding *bindings; /* by slot */
};

/* A chain under construction. */
struct builder {
    struct planner *p;
    struct chain chain;
    bool many;        /* more than one row may come out of it */
    bool read, wrote; /* the graph, since the last Eager */
    bool repeated;    /* the chain is run for each row of another */
    bool stable;      /* the graph does not change between the rows that reach a MATCH */
    const struct clause *presorted; /* rows come in the order of its first sort key */
    bool only_exists;               /* nobody asks for more than whether there is a row */
};

struct op *plan__append(struct builder *b, const struct op_type *type, const struct clause *c);
void plan__match(struct builder *b, const struct clause *c);

struct access {
    const struct op_type *type; /* NULL: there is none */
    struct seek seek;
    double cost;                  /* entities looked at */
    struct condition *implied[2]; /* what needs no Filter then */
};
/* The cheapest way to find a node or relationship without a neighbour. */
struct access plan__access(const struct builder *b, const struct element *e, bool is_edge);
/* Makes `a`, the first access of the query, read an index in the order that the WITH or RETURN `next` wants its first few rows in.
 * False: there is no such index, or `a` is better. */
bool plan__order(const struct planner *p, const struct clause *next, struct access *a);
void plan__keep_cheaper(const struct planner *p, struct access *best, struct access a);
/* The share of all entities that is guessed to pass the conditions that wait only for this variable. */
double plan__selectivity(const struct planner *p, const struct variable *v);
/* How many nodes or relationships have the label or type; NULL: any. */
double plan__count(const struct planner *p, bool edges, const struct name *name);
/* Whether all variables that it reads are bound. */
bool plan__is_ready(const struct planner *p, const struct expr *e);

static inline bool expr_is(const struct expr *e, const struct variable *v)
{
    return e->kind == EXPR_VARIABLE && e->variable == v;
}

#endif
