/* engines/graph/plan/plan.h: how a statement is run on one graph: chains of operators. A plan never changes once it is made.
 *
 * There is one row, an array with a slot for each variable. An operator's `run` finds the row as those before it left
 * it, and calls the next operator once for each row that it makes of it. An operator that must see many rows (Sort), or
 * what comes of a part of the query (Optional), owns those chains as `inputs`: its `run` starts them, and a sink at their
 * end calls its `take`.
 *
 *     Limit ─ Results                       MATCH (a:A)-->(b) RETURN b.x LIMIT 3
 *       └ Scan ─ Traverse ─ Project ─ sink
 */
#ifndef MOON_GRAPH_PLAN_H
#define MOON_GRAPH_PLAN_H

#include "engines/graph/cypher/ast.h"

#define PLAN_OPERATORS_MAX 20000 /* Operators call each other, so this bounds the stack. */

struct run;
struct op;

struct op_type {
    const char *name; /* If it is NULL, EXPLAIN leaves the operator out. */
    bool (*run)(struct run *r, const struct op *op);
    bool (*take)(struct run *r, const struct op *op, void *state);
    enum { SHOWS_NAME, SHOWS_SEEK, SHOWS_TRAVERSAL } shows; /* What EXPLAIN shows of it. */
};

struct chain {
    struct op *first, *last;
};
struct slots {
    uint32_t *at;
    uint32_t count;
};

/* How a pattern's first node or relationship is found. It may find too much: a Filter follows. */
struct seek {
    const struct variable *variable;
    bool edges;
    const struct name *label, *key;
    const struct expr *equal, *among, *prefix, *low, *high; /* Without a key, these bound the id. */
    /* The seek finds whatever any of these finds. */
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
    bool backwards;           /* It goes from the right of the pattern to its left. */
    bool from_bound, to_bound;
    bool needs_list; /* For variable length: the query reads the list of relationships. */
    bool all_shortest;
    bool prefetches; /* The nodes that it reaches will be read. */
    /* The relationships, and lists of them, that this MATCH has already used. */
    struct slots taken;
    ARRAY(struct hop_test) tests;
    const struct seek *target; /* Another way to find `to`, by `equal`, or NULL. */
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
        struct slots slots; /* What Eager, Sort and Merge keep of a row. */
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
    const struct op **subqueries; /* They are indexed by expr.index. */
    /* They are indexed by name.index. GRAPH_NONE means that the graph had no such name. */
    uint32_t *name_ids;
    uint32_t op_count;
};

/* Fills in a plan whose first three fields are set, for the graph of cc->c->txn. */
void plan_build(struct compiler *cc, struct plan *plan);

#endif
