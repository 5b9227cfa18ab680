/* engines/graph/cypher/ast.h: the syntax tree of a statement. The parser builds it, and the checker
 * gives every variable a slot in the row. After that it never changes, and does not depend on any
 * graph. */
#ifndef MOON_GRAPH_AST_H
#define MOON_GRAPH_AST_H

#include "engines/graph/cypher/compiler.h"
#include "engines/graph/store/store.h"

/* An interned identifier: within a statement, equal texts are the same symbol. */
struct symbol {
    struct bytes text;
    struct symbol *same_bucket;
    struct variable *variable; /* During checking: the latest variable declared with this name. */
    /* The symbol as a label, edge type or property key, indexed by enum graph_names. */
    struct name *names[3];
    uint32_t parameter; /* 1 + the symbol's index in statement.parameters, or 0. */
    /* While a list is deduplicated: 1 + the symbol's position in that list. */
    uint32_t position;
};
struct symbols {
    struct symbol **buckets;
    uint32_t count, capacity;
};
struct symbol *symbol_find(const struct symbols *table, struct bytes text);
struct symbol *symbol_intern(struct compiler *cc, struct symbols *table, struct bytes text);

/* A label, edge type or property key. A plan looks up its id in the graph once, and stores it under
 * `index`. */
struct name {
    struct symbol *symbol;
    enum graph_names kind;
    uint32_t index;
};
struct names {
    struct name **at;
    uint32_t count;
};

/* The columns that a statement reads by name from the rows of one LOAD CSV WITH HEADERS. */
struct columns {
    struct bytes *at;
    uint32_t count;
};

struct variable {
    struct symbol *symbol; /* NULL for an anonymous variable. */
    uint32_t slot;         /* Slots rise in the order of declaration. */
    /* If this variable is only an alias, the slot of the original variable. Otherwise its own
     * slot. */
    uint32_t origin;
    uint32_t types;
    /* The `step` number of the last clause that reads the variable, or 0. */
    uint32_t last_use;
    bool local;                    /* The variable belongs to a comprehension. */
    bool inspected;                /* The query reads some property of the variable. */
    const struct element *element; /* The pattern element that declares the variable, or NULL. */
    struct columns *columns;       /* NULL unless the variable is such a row, or its alias. */
    struct variable *previous, *shadowed;
};
/* The variables in scope: the list from `last` backwards, as long as their slots are at least
 * `floor`. */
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
    EXPR_MAP, /* Has `keys`, and an argument for each. */
    /* Like EXPR_MAP, with the subject as the last argument. `op` is set for .* */
    EXPR_MAP_PROJECTION,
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
extern const char *const aggregate_names[]; /* The array ends with NULL. */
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
    /* Set if the expression or any subexpression is an aggregate, or is nondeterministic. */
    bool aggregates, random;
    uint32_t at, height;
    uint32_t types; /* The set of types that the expression may have; 0 until it is checked. */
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
            /* The expression's index in statement.subqueries, or among the calls of prev(). */
            uint32_t index;
        };
    };
};
/* Creates an expression. `first` and `second` are its first arguments, or NULL. */
struct expr *expr_new(struct compiler *cc, enum expr_kind kind, uint32_t at, struct expr *first,
                      struct expr *second);
void expr_add(struct compiler *cc, struct expr *e, struct expr *arg);
struct expr *expr_of_variable(struct compiler *cc, struct variable *v);
/* Appends a RETURN to a subquery that consists of one MATCH. It returns `result`, or the matched
 * path if `result` is NULL. */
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
    bool declares;       /* The element declares a new variable. */
    struct names labels; /* A node's labels, or a relationship's types. */
    bool any_label;      /* The labels are alternatives, as in A|B. */
    struct expr *properties, *where;
    enum direction direction;
    bool variable_length;
    uint32_t hops_min, hops_max;
    /* For variable length: the variable that holds each relationship in turn while it is tested. */
    struct variable *hop;
    /* For variable length: the variable with the list of relationships, if it was already bound. */
    struct variable *given;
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
    bool named; /* The column has a name, from AS or because it is a plain variable. */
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
    /* The clauses from here on always write. */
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
    bool scoped; /* The clause has the form CALL (a, b) { … }. */
    ARRAY(struct path *) paths;
    ARRAY(struct item) items; /* UNWIND and FOREACH have one item: the list and its variable. */
    ARRAY(struct sort_key) order;
    struct expr *where, *skip, *limit;
    /* The targets of DELETE, the arguments of CALL, or the options of an index. */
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
    struct scope scope; /* The scope before the clause. */
    /* Sequence numbers of the clause and of its WHERE, rising through the statement. */
    uint32_t step, where_step;
    /* The range of slots of the variables that the clause declares. */
    uint32_t first_slot, end_slot;
    struct variable *declared; /* The last variable in scope after the clause. */
    struct exprs aggregates;
};

struct branch {
    struct clause *first, *last;
};
/* Branches joined by UNION. Each leaves its row in the variables of `result`. */
struct query {
    ARRAY(struct branch) branches;
    bool distinct, writes;
    /* The subquery was written as a bare pattern, which may not declare variables. */
    bool is_pattern;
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
    /* If the statement uses an extension that openCypher forbids: the error to give under
     * --strict. */
    const char *extension;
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
