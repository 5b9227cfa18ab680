/* engines/graph/cypher/ast.h: a statement as a tree. The parser builds it, the checker gives every variable a slot of the
 * row; after that it never changes and belongs to no particular graph. */
#ifndef MOON_GRAPH_AST_H
#define MOON_GRAPH_AST_H

#include "engines/graph/cypher/compiler.h"
#include "engines/graph/store/store.h"

/* A name of the statement; the same text is the same symbol. */
struct symbol {
    struct bytes text;
    struct symbol *same_bucket;
    struct variable *variable; /* Its latest declaration, during checking. */
    struct name *names[3];     /* They are indexed by enum graph_names. */
    uint32_t parameter;        /* 1 + its index in statement.parameters, or 0 */
    uint32_t position;         /* While a list is deduplicated: 1 + its position there. */
};
struct symbols {
    struct symbol **buckets;
    uint32_t count, capacity;
};
struct symbol *symbol_find(const struct symbols *table, struct bytes text);
struct symbol *symbol_intern(struct compiler *cc, struct symbols *table, struct bytes text);

/* A label, type or property key. Plans look its id up once, by `index`. */
struct name {
    struct symbol *symbol;
    enum graph_names kind;
    uint32_t index;
};
struct names {
    struct name **at;
    uint32_t count;
};

struct variable {
    struct symbol *symbol; /* It is NULL for an anonymous variable. */
    uint32_t slot;         /* Slots rise in the order of declaration. */
    uint32_t origin;       /* The slot of the variable that it only renames, or else its own. */
    uint32_t types;
    uint32_t last_use;             /* The `step` of the last clause that reads it, or 0. */
    bool local;                    /* It belongs to a comprehension. */
    bool inspected;                /* Some property of it is read. */
    const struct element *element; /* The part of a pattern that declares it, or NULL. */
    struct variable *previous, *shadowed;
};
/* The variables from `last` backwards, as long as their slots are at least `floor`. */
struct scope {
    struct variable *last;
    uint32_t floor;
};

enum expr_kind {
    EXPR_LITERAL,   /* Uses `value`. */
    EXPR_VARIABLE,  /* Uses `symbol` and `variable`. */
    EXPR_PARAMETER, /* Uses `symbol`. */
    EXPR_PROPERTY,  /* args[0].name */
    EXPR_HAS_LABEL, /* args[0]:name */
    EXPR_LIST,
    EXPR_MAP,            /* Has `keys`, and an argument for each. */
    EXPR_MAP_PROJECTION, /* The same, with the subject last; `op` is set for .* */
    EXPR_OR,
    EXPR_XOR,
    EXPR_AND,
    EXPR_NOT,
    EXPR_IS_NULL,
    EXPR_COMPARE, /* `op` is an enum gv_comparison. */
    EXPR_OPERATE, /* `op` is an enum gv_operator. */
    EXPR_NEGATE,
    EXPR_PREVIOUS, /* prev(args[0]), which uses `index`. */
    EXPR_SLICE,
    EXPR_CASE,      /* The arguments are the subject (if `op`), when, then, …, else. */
    EXPR_FUNCTION,  /* Uses `function`. */
    EXPR_AGGREGATE, /* `op` is an enum aggregate, and the result is in `variable`. */
    EXPR_ITERATE,   /* `op` is an enum iteration, and ITERATE_… index the arguments. */
    /* `op` is an enum subquery. The arguments are the outer variables that `query` reads. */
    EXPR_SUBQUERY,
    EXPR_KIND_COUNT
};
enum aggregate {
    AGG_COUNT,
    AGG_SUM,
    AGG_AVG,
    AGG_MIN,
    AGG_MAX,
    AGG_COLLECT,
    AGG_STDEV,
    AGG_STDEVP,
    AGG_PERCENTILE_CONT,
    AGG_PERCENTILE_DISC
};
extern const char *const aggregate_names[]; /* A NULL ends them. */
enum iteration { EACH_ALL, EACH_ANY, EACH_NONE, EACH_SINGLE, EACH_REDUCE, EACH_COLLECT };
enum { ITERATE_ITEM, ITERATE_LIST, ITERATE_WHERE, ITERATE_RESULT, ITERATE_TOTAL, ITERATE_INITIAL };
enum subquery {
    SUBQUERY_EXISTS,
    SUBQUERY_COUNT,
    SUBQUERY_COLLECT,
    SUBQUERY_FIRST,
    SUBQUERY_PATTERN
};

struct exprs {
    struct expr **at;
    uint32_t count;
};
struct expr {
    enum expr_kind kind;
    uint8_t op;
    bool distinct;
    bool aggregates, random; /* These hold for the expression itself or for any part of it. */
    uint32_t at, height;
    uint32_t types; /* The types that it may have; 0 until it is checked. */
    struct exprs args;
    union {
        struct gvalue value;
        struct {
            struct symbol *symbol;
            struct variable *variable;
        };
        struct name *name;
        struct names keys;
        const struct gfunction *function;
        struct {
            struct query *query;
            uint32_t index; /* Its index in statement.subqueries, or among the calls of prev(). */
        };
    };
};
/* `first` and `second` are its first arguments, or NULL. */
struct expr *expr_new(struct compiler *cc, enum expr_kind kind, uint32_t at, struct expr *first,
                      struct expr *second);
void expr_add(struct compiler *cc, struct expr *e, struct expr *arg);
struct expr *expr_of_variable(struct compiler *cc, struct variable *v);
/* Ends the one MATCH of a subquery with a RETURN of `result`, or with NULL of the path that it matches. */
void subquery_return(struct compiler *cc, struct expr *subquery, struct expr *result);
/* Fails unless the call has that many arguments. A `max` of 255 means any number. */
void expr_need_arguments(struct compiler *cc, const struct expr *e, const char *name, uint32_t min,
                         uint32_t max);
/* Returns true if `e` is a call of this function. */
bool expr_calls(const struct expr *e, const char *function);

enum direction { DIRECTION_OUT = 1, DIRECTION_IN = 2, DIRECTION_BOTH = 3 };
#define HOPS_UNBOUNDED UINT32_MAX

/* A node or a relationship of a pattern. */
struct element {
    uint32_t at;
    struct symbol *symbol;
    struct variable *variable;
    bool declares;       /* Its variable is new here. */
    struct names labels; /* For a relationship, these are its types. */
    bool any_label;      /* The labels are alternatives, as in A|B. */
    struct expr *properties, *where;
    enum direction direction;
    bool variable_length;
    uint32_t hops_min, hops_max;
    /* For variable length: each relationship in turn, while it is tested. */
    struct variable *hop;
    struct variable *given; /* For variable length: the list, if it was bound before. */
};
enum shortest { SHORTEST_NO, SHORTEST_ONE, SHORTEST_ALL };
struct path {
    uint32_t at;
    struct symbol *symbol;
    struct variable *variable;
    enum shortest shortest;
    ARRAY(struct element *) elements; /* Nodes and relationships alternate. */
};

/* A column of WITH, RETURN or YIELD. */
struct item {
    uint32_t at;
    struct expr *expr;
    struct symbol *symbol;
    bool named; /* It has a name, by AS or by being a variable. */
    struct variable *variable;
    uint32_t column; /* For YIELD: the procedure's column. */
};
struct sort_key {
    struct expr *expr;
    bool descending;
};

enum update_kind {
    UPDATE_PROPERTY,
    UPDATE_REPLACE,
    UPDATE_MERGE,
    UPDATE_ADD_LABELS,
    UPDATE_REMOVE_LABELS
};
struct update {
    enum update_kind kind;
    struct expr *entity, *value;
    struct name *key;
    struct expr *computed_key; /* For n[key], this replaces `key`. */
    struct names labels;
};
#define CYPHER_EDGE_HAS_NO_LABELS                                                                  \
    "Type mismatch: expected Node but was Relationship. Only nodes have labels"
#define CYPHER_SET_NEEDS_MAP                                                                       \
    "SET takes a map here. Property values can only be of primitive types or arrays of primitive " \
    "types"
struct updates {
    struct update *at;
    uint32_t count;
};

enum clause_kind {
    CLAUSE_MATCH,
    CLAUSE_UNWIND,
    CLAUSE_WITH,
    CLAUSE_RETURN,
    CLAUSE_PROCEDURE,
    CLAUSE_SUBQUERY,
    /* These always write. */
    CLAUSE_CREATE,
    CLAUSE_MERGE,
    CLAUSE_SET,
    CLAUSE_DELETE,
    CLAUSE_FOREACH,
    CLAUSE_CREATE_INDEX,
    CLAUSE_DROP_INDEX,
    CLAUSE_KIND_COUNT
};
struct clause {
    enum clause_kind kind;
    uint32_t at;
    struct clause *next;
    bool optional, distinct, star, writes;
    bool scoped; /* It has the form CALL (a, b) { … }. */
    ARRAY(struct path *) paths;
    ARRAY(struct item) items; /* UNWIND and FOREACH have one item: the list and its variable. */
    ARRAY(struct sort_key) order;
    struct expr *where, *skip, *limit;
    /* What DELETE deletes, the arguments of CALL, or the options of an index. */
    struct exprs exprs;
    struct updates updates, on_create; /* In MERGE, `updates` is ON MATCH. */
    struct query *query;
    const struct gprocedure *procedure;
    ARRAY(struct graph_index_spec) indexes;
    /* LOAD CSV is an UNWIND with a separator, whose expression is the file's URL. */
    struct {
        uint8_t separator;
        bool has_header;
    } csv;

    /* The checker sets the following fields. */
    struct scope scope;            /* The scope before the clause. */
    uint32_t step, where_step;     /* These numbers rise through the statement. */
    uint32_t first_slot, end_slot; /* The slots of the variables that it declares. */
    struct variable *declared;     /* The last variable in scope after it. */
    struct exprs aggregates;
};

struct branch {
    struct clause *first, *last;
};
/* Branches joined by UNION. Each leaves its row in the variables of `result`. */
struct query {
    ARRAY(struct branch) branches;
    bool distinct, writes;
    bool is_pattern;             /* It was written as a bare pattern, which declares no variable. */
    const struct clause *result; /* The first branch's RETURN, or NULL if there are no columns. */
};

struct statement {
    struct query *query;
    struct symbols symbols;
    struct names names;
    ARRAY(struct symbol *) parameters;
    struct exprs subqueries;
    uint32_t slot_count, previous_count;
    bool calls_procedure;
    const char *extension; /* If it uses what openCypher forbids, the error for --strict. */
};

/* The parameters of `CYPHER a=1 b='x'` before a statement. */
struct parameters {
    struct gv_entry *at;
    uint32_t count;
    uint32_t end; /* The offset at which the statement itself begins. */
};

/* The compiler's passes. They read cc->text, which must outlive their results. `out` must start
 * zeroed. */
void cypher_read_parameters(struct compiler *cc, struct parameters *out);
void cypher_parse(struct compiler *cc, struct statement *out);
void cypher_check(struct compiler *cc, struct statement *s);

#endif
