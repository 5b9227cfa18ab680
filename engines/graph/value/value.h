/* engines/graph/value/value.h: the values of Cypher. They have 16 bytes, are immutable, and are
 * passed by value. They do not own what they point to, which is in a pool of the query, in its
 * plan, or in the store until the transaction ends. */
#ifndef MOON_GRAPH_VALUE_H
#define MOON_GRAPH_VALUE_H

#include "engines/graph/value/context.h"

/* The deepest nesting of lists and maps, since functions on values recurse. */
#define GV_DEPTH_MAX 200

enum gv_type {
    GV_NULL,
    GV_BOOL,
    GV_INT,
    GV_FLOAT,
    GV_STRING,
    GV_LIST,
    GV_MAP,
    GV_NODE,
    GV_EDGE,
    GV_PATH,
    GV_POINT,
    GV_VECTOR,
    GV_DATE,
    GV_LOCAL_TIME,
    GV_TIME,
    GV_LOCAL_DATETIME,
    GV_DATETIME,
    GV_DURATION,
    GV_TYPE_COUNT
};
/* Sets of types, for checks at compile time. */
#define GV_BIT(type) (1u << (type))
#define GV_ANY (GV_BIT(GV_TYPE_COUNT) - 1)
#define GV_NUMBER (GV_BIT(GV_INT) | GV_BIT(GV_FLOAT))

struct gvalue {
    uint8_t type;  /* An enum gv_type. A zeroed value is null. */
    uint8_t depth; /* An upper bound of the nesting inside this list or map. */
    uint32_t len;  /* The number of bytes, items, entries, ids or floats. */
    union {
        bool b;
        int64_t i;
        double f;
        uint32_t id; /* The id of a node or edge. */
        const uint8_t *text;
        const struct gvalue *items;
        const struct gv_entry *entries; /* A map's entries, in the order written, each key once. */
        const uint32_t *ids;            /* A path's nodes and edges, alternating. */
        const float *floats;            /* A vector's components. */
        /* For points and temporal types: `len` bytes without pointers. */
        const void *blob;
    };
};
struct gv_entry {
    struct bytes key;
    struct gvalue value;
};

static inline struct gvalue gv_null(void)
{
    return (struct gvalue){.i = 0};
}
static inline struct gvalue gv_bool(bool b)
{
    return (struct gvalue){.type = GV_BOOL, .b = b};
}
static inline struct gvalue gv_int(int64_t i)
{
    return (struct gvalue){.type = GV_INT, .i = i};
}
static inline struct gvalue gv_float(double f)
{
    return (struct gvalue){.type = GV_FLOAT, .f = f};
}
static inline struct gvalue gv_node(uint32_t id)
{
    return (struct gvalue){.type = GV_NODE, .id = id};
}
static inline struct gvalue gv_edge(uint32_t id)
{
    return (struct gvalue){.type = GV_EDGE, .id = id};
}
static inline struct gvalue gv_string(struct bytes s)
{
    return (struct gvalue){.type = GV_STRING, .len = (uint32_t)s.len, .text = s.data};
}
static inline struct bytes gv_bytes(struct gvalue string)
{
    return bytes_view(string.text, string.len);
}
/* gv_list() and gv_map() leave `depth` at 0. If the members come from users, call gv_nest()
 * next. */
static inline struct gvalue gv_list(const struct gvalue *items, uint32_t count)
{
    return (struct gvalue){.type = GV_LIST, .len = count, .items = items};
}
static inline struct gvalue gv_map(const struct gv_entry *entries, uint32_t count)
{
    return (struct gvalue){.type = GV_MAP, .len = count, .entries = entries};
}
/* Sets the depth of a new list or map from its members. Fails past GV_DEPTH_MAX. */
bool gv_nest(struct gctx *c, struct gvalue *v);

const char *gv_type_name(enum gv_type type); /* Returns a name such as "Integer". */
/* Names a set of types in the order and the words of FalkorDB's errors: "List, String, or Null". */
#define GV_TYPE_NAMES_BYTES ((size_t)GV_TYPE_COUNT * 18)
const char *gv_type_names(uint32_t types, char out[static GV_TYPE_NAMES_BYTES]);
/* Replaces what *v points to by a deep copy in `pool`. */
bool gv_copy(struct gctx *c, struct gpool *pool, struct gvalue *v);

/* A string that grows in the query's memory. Adding does nothing once the query has failed. */
struct gtext {
    struct gctx *c;
    uint8_t *data;
    size_t len, room;
};
void gtext_add(struct gtext *t, struct bytes more);

/* toString() of a boolean, number, string, point or temporal value. */
bool gv_to_string(struct gctx *c, struct gvalue v, struct gvalue *out);
/* gv_to_vector() is vecf32() of a vector or a list of numbers. gv_vector_distance() gives the
 * Euclidean or cosine distance of two such values. */
bool gv_to_vector(struct gctx *c, struct gvalue v, struct gvalue *out);
bool gv_vector_distance(struct gctx *c, struct gvalue a, struct gvalue b, bool cosine,
                        struct gvalue *out);
/* Returns NULL if the map has no such key, or is not a map. */
const struct gvalue *gv_map_find(struct gvalue map, struct bytes key);
static inline bool gv_is_number(struct gvalue v)
{
    return v.type == GV_INT || v.type == GV_FLOAT;
}
static inline double gv_double(struct gvalue number)
{
    return number.type == GV_INT ? (double)number.i : number.f;
}

/* The blob of a point. Blobs are logged and saved byte for byte, and may have any alignment. */
struct gv_point {
    double latitude, longitude;
};
/* Returns true if the untrusted blob of a point or temporal value is well formed. */
bool gv_blob_valid(struct gvalue v);
/* Converts a temporal value to whole seconds: the Unix time of a date or local datetime, the
 * seconds since midnight of a local time, or the Unix time of 1970-01-01 plus a duration. Returns
 * false for other types, and if the conversion would lose information. */
bool gv_whole_seconds(struct gvalue temporal, int64_t *out);

/* The next three functions count their work on lists and maps (c may be NULL). If the query fails
 * meanwhile, they return at once with an arbitrary result. */
enum gv_comparison { GV_EQ, GV_NE, GV_LT, GV_LE, GV_GT, GV_GE };
/* Returns true, false or null. */
struct gvalue gv_compare(struct gctx *c, enum gv_comparison op, struct gvalue a, struct gvalue b);
/* The total order of ORDER BY, min and max, with null last. Values that compare as 0 are the same
 * for DISTINCT and grouping. */
int gv_order(struct gctx *c, struct gvalue a, struct gvalue b);
/* The hash is equal wherever gv_order() is 0, and all 64 bits are mixed. */
uint64_t gv_hash(struct gctx *c, struct gvalue v);

enum gv_operator {
    GV_ADD,
    GV_SUBTRACT,
    GV_MULTIPLY,
    GV_DIVIDE,
    GV_MODULO,
    GV_POWER,
    GV_IN,
    GV_STARTS_WITH,
    GV_ENDS_WITH,
    GV_CONTAINS,
    GV_MATCHES,  /* =~ */
    GV_SUBSCRIPT /* a[b] of a list, map, node or edge. */
};
bool gv_operate(struct gctx *c, enum gv_operator op, struct gvalue a, struct gvalue b,
                struct gvalue *out);
bool gv_negate(struct gctx *c, struct gvalue a, struct gvalue *out);
/* Computes list[from..to]. For an omitted end, the caller passes 0 or INT64_MAX. */
bool gv_slice(struct gctx *c, struct gvalue list, struct gvalue from, struct gvalue to,
              struct gvalue *out);
/* v.key of null, a map, node, edge, point or temporal value; fails for other types. */
bool gv_property(struct gctx *c, struct gvalue v, struct bytes key, struct gvalue *out);
/* properties(v): of null, a map, node or edge. */
bool gv_properties(struct gctx *c, struct gvalue v, struct gvalue *out);

/* A scalar function. Aggregates, exists(), reduce(), quantifiers and shortestPath() belong to the planner. */
struct gfunction {
    const char *name;
    uint8_t args_min, args_max; /* A maximum of 255 means any number. */
    /* The allowed types of each argument; 0 means any. The third entry also applies to all later
     * arguments. Null is always allowed. */
    uint32_t takes[3];
    uint32_t returns; /* 0 means any type. */
    bool random;      /* The function is nondeterministic. */
    bool takes_null;  /* If false, a null argument gives null without calling the function. */
    bool (*run)(struct gctx *c, const struct gvalue *args, uint32_t count, struct gvalue *out);
};
/* Returns the types that a type error lists for that argument. As in FalkorDB, Null is left out for
 * a count, a position or labels. */
uint32_t gfunction_takes(const struct gfunction *f, uint32_t index);
/* The functions in a fixed order, and NULL after the last. */
const struct gfunction *gfunction_at(uint32_t index);
/* The name may be in any case, and includes its namespace: "date.truncate". */
const struct gfunction *gfunction_find(struct bytes name);
/* Checks the types of the arguments, then runs the function. */
bool gfunction_call(struct gctx *c, const struct gfunction *f, const struct gvalue *args,
                    uint32_t count, struct gvalue *out);

#endif
