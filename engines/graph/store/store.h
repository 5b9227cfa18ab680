/* engines/graph/store/store.h: a graph as one statement sees it. A transaction sees the version at
 * its start and its own writes. Values and names that it returns stay valid until it ends, even if
 * they are overwritten or deleted. Cursors need no closing and survive a suspension of the query.
 * The planner finishes all cursors before the statement writes. */
#ifndef MOON_GRAPH_STORE_H
#define MOON_GRAPH_STORE_H

#include "engines/graph/value/value.h"

struct graph_txn;

#define GRAPH_NONE UINT32_MAX      /* The id for an unknown name. No entity has it. */
#define GRAPH_ANY (UINT32_MAX - 1) /* This matches any label or type. */

enum graph_names { GRAPH_LABELS, GRAPH_TYPES, GRAPH_KEYS };
uint32_t graph_name_find(const struct graph_txn *t, enum graph_names kind, struct bytes name);
bool graph_name_add(struct gctx *c, enum graph_names kind, struct bytes name,
                    uint32_t *id_out); /* If the name already exists, this returns its id. */
struct bytes graph_name(const struct graph_txn *t, enum graph_names kind, uint32_t id);
uint32_t graph_name_count(const struct graph_txn *t, enum graph_names kind);
/* Returns the schema stamp, under which plans are cached. Adding or removing a name or an index,
 * also by a rollback, changes it to a number that no graph in the process has had. */
uint64_t graph_schema_stamp(const struct graph_txn *t);

/* ---- Reading. `entity` is a GV_NODE or GV_EDGE. An entity that this statement has deleted reads
 * as it was just before, and no id is reused before the statement ends. */
struct graph_edge {
    uint32_t source, target, type;
};
bool graph_exists(const struct graph_txn *t, struct gvalue entity); /* The id need not be valid. */
struct graph_edge graph_edge(const struct graph_txn *t, uint32_t edge);
bool graph_has_label(const struct graph_txn *t, uint32_t node, uint32_t label);
uint32_t graph_label_at(const struct graph_txn *t, uint32_t node,
                        uint32_t index); /* Returns GRAPH_NONE past the last label. */
/* Gives null if the property is missing. It may allocate the decoded value with gctx_alloc(). */
bool graph_property(struct gctx *c, struct gvalue entity, uint32_t key, struct gvalue *out);
uint32_t graph_key_at(const struct graph_txn *t, struct gvalue entity,
                      uint32_t index); /* Returns GRAPH_NONE past the last key. */
/* Returns a number above all node ids, or all edge ids. */
uint32_t graph_id_bound(const struct graph_txn *t, bool edges);
uint64_t graph_node_count(const struct graph_txn *t, uint32_t label);
uint64_t graph_edge_count(const struct graph_txn *t, uint32_t type);

/* Cursors begin at 0. Each call fills in up to `room` ids and returns their number. Fewer than
 * `room` means that the scan has ended. */
uint32_t graph_scan_nodes(const struct graph_txn *t, uint32_t label, uint64_t *cursor,
                          uint32_t *nodes, uint32_t room);
/* Scans the edges of all types. */
uint32_t graph_scan_edges(const struct graph_txn *t, uint64_t *cursor, uint32_t *edges,
                          uint32_t room);
struct graph_hop {
    uint32_t node, edge;
};
uint32_t graph_scan_hops(const struct graph_txn *t, uint32_t node, bool incoming, uint32_t type,
                         uint64_t *cursor, struct graph_hop *hops, uint32_t room);

/* Prefetches the labels and properties of these nodes, so that their cache misses overlap. */
void graph_prefetch(const struct graph_txn *t, const struct graph_hop *hops, uint32_t count);

/* ---- range indexes, of nodes by label or of edges by type */
struct graph_index_key {
    bool edges;
    uint32_t label, key;
};
bool graph_has_index(const struct graph_txn *t, struct graph_index_key index);
/* Returns true if this key alone has a UNIQUE constraint, which serves as an index for v = x. */
bool graph_has_unique(const struct graph_txn *t, struct graph_index_key index);
/* Gives distinct ids of existing entities with the label, allocated by gctx_alloc(). They include
 * all whose value v has low <= v <= high, but maybe more, so the caller tests its predicate again.
 * A null bound is open. For v = x both bounds are x, of any type. */
bool graph_index_seek(struct gctx *c, struct graph_index_key index, struct gvalue low,
                      struct gvalue high, const uint32_t **ids_out, uint32_t *count_out);

/* Visits the entities of an index range in the order of their values. With both ends open, it
 * visits all that have a value. `visit` must not write. If it returns false, the walk stops and
 * returns false. */
struct graph_walk {
    struct graph_index_key index;
    struct gvalue low, high;
    bool descending;
    bool (*visit)(struct graph_walk *w, uint32_t id);
};
bool graph_index_walk(struct gctx *c, struct graph_walk *w);
/* Returns how many entities have a value in the index. */
uint64_t graph_index_count(struct gctx *c, struct graph_index_key index);

/* ---- Writing. The entities passed must exist. The store copies values, rejects those that cannot
 * be stored, counts the reply's statistics, and checks constraints at commit. */
struct graph_property {
    uint32_t key;
    struct gvalue value;
};
/* Labels and property keys may be in any order, but must not repeat. No value may be null. */
bool graph_create_node(struct gctx *c, const uint32_t *labels, uint32_t label_count,
                       const struct graph_property *properties, uint32_t count, uint32_t *id_out);
bool graph_create_edge(struct gctx *c, struct graph_edge edge,
                       const struct graph_property *properties, uint32_t count, uint32_t *id_out);
bool graph_set_property(struct gctx *c, struct gvalue entity, uint32_t key,
                        struct gvalue value); /* A null value removes the property. */
bool graph_set_label(struct gctx *c, uint32_t node, uint32_t label, bool present);
bool graph_delete(struct gctx *c, struct gvalue entity); /* A node is deleted with its edges. */

/* The kinds of indexes and constraints. CREATE INDEX and DROP INDEX make one call for each
 * property. */
enum graph_index_kind {
    GRAPH_INDEX_RANGE,
    GRAPH_INDEX_FULLTEXT,
    GRAPH_INDEX_VECTOR,
    GRAPH_UNIQUE,
    GRAPH_MANDATORY
};
struct graph_index_spec {
    enum graph_index_kind kind;
    bool edges;
    /* If there is no such node index, use the edge index, as `DROP INDEX ON :Name(key)` does. */
    bool or_edges;
    bool lenient; /* Set by IF NOT EXISTS or IF EXISTS. */
    struct bytes label, key;
    struct gvalue options; /* A map or null. */
};
bool graph_create_index(struct gctx *c, const struct graph_index_spec *spec);
bool graph_drop_index(struct gctx *c, const struct graph_index_spec *spec);

/* An index, which has one key, or a constraint (GRAPH_UNIQUE, GRAPH_MANDATORY). */
#define GRAPH_CONSTRAINT_KEYS_MAX 16
struct graph_index {
    enum graph_index_kind kind;
    bool edges;
    uint32_t label, key_count, keys[GRAPH_CONSTRAINT_KEYS_MAX];
    struct gvalue options;    /* A map or null. */
    struct gderived *derived; /* The content of a full-text or vector index (derived.h). */
};
/* Returns the next index or constraint. The cursor begins at 0, and the options are allocated with
 * gctx_alloc(). Returns false at the end, or if c->failed is set. */
bool graph_next_index(struct gctx *c, uint32_t *cursor, struct graph_index *out);
bool graph_create_constraint(struct gctx *c, const struct graph_index *constraint);
bool graph_drop_constraint(struct gctx *c, const struct graph_index *constraint);

#endif
