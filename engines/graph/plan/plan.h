/* engines/graph/plan/plan.h: the execution plan of a statement on one graph: chains of operators. A
 * plan never changes once it is made.
 *
 * There is a single row, an array with a slot for each variable. An operator's `run` reads the row
 * as the earlier operators left it, and calls the next operator once for each output row. An
 * operator that must see many rows (Sort), or the result of a part of the query (Optional), owns
 * those chains as `inputs`. Its `run` starts them, and a sink at their end calls its `take`.
 *
 *       Limit ─ Results                       MATCH (a:A)-->(b) RETURN b.x LIMIT 3
 *         └ Scan ─ Traverse ─ Project ─ sink */
#ifndef MOON_GRAPH_PLAN_H
#define MOON_GRAPH_PLAN_H

#include "engines/graph/cypher/ast.h"

#define PLAN_OPERATORS_MAX 20000 /* Operators call each other, so this bounds the stack. */

struct run;
struct op;

struct op_type {
    const char *name; /* If NULL, EXPLAIN leaves the operator out. */
    bool (*run)(struct run *r, const struct op *op);
    bool (*take)(struct run *r, const struct op *op, void *state);
    /* The details that EXPLAIN shows for the operator. */
    enum { SHOWS_NAME, SHOWS_SEEK, SHOWS_TRAVERSAL } shows;
};

struct chain {
    struct op *first, *last;
};
struct slots {
    uint32_t *at;
    uint32_t count;
};

/* How a pattern's first node or relationship is found. A seek may return false positives, so a
 * Filter follows. */
struct seek {
    const struct variable *variable;
    bool edges;
    const struct name *label, *key;
    /* Conditions on the property `key`, or on the id if `key` is NULL. */
    const struct expr *equal, *among, *prefix, *low, *high;
    /* For an OR: the seek returns the union of these seeks. */
    ARRAY(struct seek) choices;
    bool descending; /* The direction of an ordered scan. */
};

/* A condition on every relationship, or every node, of a path of variable length. */
struct hop_test {
    uint32_t slot;
    const struct expr *expr;
    bool of_node, wanted;
};
struct traversal {
    const struct element *edge;
    const struct variable *from, *to;
    enum direction direction; /* The direction as seen from `from`. */
    bool backwards;           /* The traversal goes from the right of the pattern to its left. */
    bool from_bound, to_bound;
    bool needs_list; /* For variable length: the query reads the list of relationships. */
    bool all_shortest;
    bool prefetches; /* Prefetch the nodes reached, because the query will read them. */
    /* The relationships, and lists of them, that this MATCH has already used. */
    struct slots taken;
    ARRAY(struct hop_test) tests;
    const struct seek *target; /* An equality seek that can also find the node `to`, or NULL. */
};

struct op {
    const struct op_type *type;
    struct op *next, *previous;
    uint32_t index; /* A sink has its owner's index. */
    const struct clause *clause;
    bool is_presorted; /* For Sort: rows arrive in the order of its first key. */
    ARRAY(struct chain) inputs;
    union {
        const struct op *owner; /* For a sink: the operator that takes its rows. */
        struct seek seek;
        struct traversal traversal;
        struct exprs conditions;
        struct slots slots; /* The slots of each row that Eager, Sort and Merge store. */
        const struct path *path;
        const struct query *query;
        const struct expr *subquery, *membership;
    };
};

extern const struct op_type op_all_scan, op_label_scan, op_id_seek, op_index_scan, op_edge_id_seek,
    op_edge_index_scan, op_ordered_scan, op_id_range, op_any_seek, op_hash_join, op_bound_node,
    op_count_store; /* scan.c */
extern const struct op_type op_traverse, op_expand_into, op_edge_ends, op_trails,
    op_path;                                           /* traverse.c */
extern const struct op_type op_reachable, op_shortest; /* shortest.c */
extern const struct op_type op_sink, op_results, op_filter, op_project, op_unwind, op_load_csv,
    op_distinct, op_skip, op_limit; /* stream.c */
extern const struct op_type op_optional, op_union, op_call, op_foreach, op_procedure,
    op_subquery;                               /* apply.c */
extern const struct op_type op_eager, op_sort; /* sort.c */
extern const struct op_type op_fixed_list;     /* membership.c */
extern const struct op_type op_aggregate;      /* aggregate.c */
extern const struct op_type op_create, op_merge, op_update, op_delete, op_create_index,
    op_drop_index; /* write.c */

struct plan {
    const struct statement *statement;
    bool no_indexes, no_optimizer;
    struct chain main;
    const struct op **subqueries; /* Indexed by expr.index. */
    /* The graph's ids of labels, types and keys, indexed by name.index. GRAPH_NONE means that the
     * graph had no such name. */
    uint32_t *name_ids;
    uint32_t op_count;
};

/* Fills in a plan whose first three fields are set, for the graph of cc->c->txn. */
void plan_build(struct compiler *cc, struct plan *plan);
/* Returns the clause whose SKIP and LIMIT say how many of the sorted rows of `c` are needed: `c`
 * itself, or the next if that only projects them. Returns NULL if all are needed. */
const struct clause *plan_limit_of(const struct clause *c);

#endif
