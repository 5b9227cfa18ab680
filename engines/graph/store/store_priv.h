/* engines/graph/store/store_priv.h: versions and transactions. */
#ifndef MOON_GRAPH_STORE_PRIV_H
#define MOON_GRAPH_STORE_PRIV_H

#include "engines/graph/store/codec.h"
#include "engines/graph/store/graph.h"
#include "engines/graph/store/ids.h"
#include "engines/graph/store/record.h"
#include "engines/graph/store/slots.h"
#include "engines/graph/store/tree.h"
#include "shard/base/assert.h"
#include "shard/base/memory/pin.h"

#define GRAPH_TYPES_MAX 0x7FFFu
/* The most labels, the most property keys, and the most bytes of a name. */
#define GRAPH_NAMES_MAX 0xFFFFu
#define GRAPH_INDEXES_MAX 4096u

struct gname {
    struct gblock head;
    size_t len;
    uint8_t text[];
};
struct gdefinition {
    struct gblock head;
    struct graph_index index; /* index.options is not set here. */
    size_t options_len;
    uint8_t options[]; /* The options, encoded. */
};

struct gversion {
    struct gslots entities[2]; /* The nodes and the edges. */
    struct gslots names[3], indexes;
    struct gslots index_sizes; /* `in_use` is the number of entries of the index with that id. */
    struct gtree *names_by_hash[3];
    struct gtree *labelled; /* A tree of (label, node). */
    /* Higher than the serial numbers of all the version's blocks, and than the previous
     * version's. */
    uint64_t serial;
    uint64_t schema_stamp;
    size_t bytes, index_bytes;
    uint32_t names_version;
};

struct graph_txn {
    bool outgrows_indexes; /* gderived_changed() has returned false. */
    struct gversion now, base;
    struct graph *graph;
    struct graph_txn *older, *newer;
    /* The replaced blocks for which this is the newest transaction that can see them. */
    struct buf kept;
    uint64_t tenant; /* The workspace that pays for these blocks, or 0. */
    struct pin kept_bytes;
    size_t moved_before; /* What compaction had replaced in the graph when it began. */
    uint64_t number;     /* A graph numbers its transactions as they begin. */
    uint64_t seen_from;  /* The number of the first that sees its commit, or 0 before that. */
    bool writes;
    /* The transaction replays a WAL effect, so it logs nothing and checks no constraint. */
    bool replays;
    struct gheap heap;
    struct grecord_draft draft;
    struct buf effect;
    /* The final slots of deleted nodes and edges, if they differ from those in `base`, so that they
     * stay readable. These pages are never committed. */
    struct gslots deleted[2];
    struct gheap deleted_pages;
    struct buf unchecked; /* The entities that constraints have yet to check. */
    /* Lower ids were in use when the transaction began, or have been assigned since. */
    uint32_t next_id[2];
    size_t charged; /* The bytes that were charged to the query's memory. */
    uint64_t counters[GRAPH_COUNTER_COUNT];
    struct graph_new_ids *recorded_ids; /* Set if the writer is a command of a TXN. */
    struct buf avoided_ids[2];          /* The ranges of ids that other TXNs have given out. */
    bool has_sorted_ids[2];
};

/* Returns an edge's key in the adjacency tree (`hops`) of one of its end nodes. The entry's id is
 * the other end. */
static inline uint64_t graph__hop_key(bool incoming, uint32_t type, uint32_t edge)
{
    return (uint64_t)incoming << 47 | (uint64_t)type << 32 | edge;
}
static inline struct gvalue graph__entity(bool edge, uint32_t id)
{
    return edge ? gv_edge(id) : gv_node(id);
}
static inline struct grecord *graph__slot_record(const union gslot *slot, bool edge)
{
    union gslot first = {.in_use = gslot_word(slot, 0)};
    return edge ? (struct grecord *)(uintptr_t)first.edge.record : first.node.record;
}
static inline const union gslot *graph__slot(const struct gslots *s, uint32_t id)
{
    const union gslot *slot = gslots_find(s, id);
    assert(slot != NULL);
    return slot;
}

/* compact.c */
bool graph__compact(struct gversion *v, uint64_t at[static 2]); /* See graph_compact(). */
/* A block that a word of an entity's slot points to: its record, or the root of a node's hops. */
struct gpart {
    bool is_edge;
    uint32_t id, word;
    uint64_t content;      /* That word. */
    struct gblock_ref ref; /* The block is NULL if there is none. */
};
/* Advances the cursor of graph__compact() by one part. Returns false after the last. */
bool graph__next_part(const struct gversion *v, uint64_t at[static 2], struct gpart *out);
bool graph__has_part(const struct gversion *v, const struct gpart *part);
/* Does nothing if the version lacks the part. Other threads may be reading the slot. */
void graph__replace_part(struct gversion *v, const struct gpart *part, struct gblock *copy);

/* graph.c */
void graph__schema_changed(struct gversion *v);
/* Called after each write, to count its work and memory. May suspend the query. */
bool graph__charge(struct gctx *c);
bool graph__derived_changed(struct graph *g, struct gderived *d, uint32_t id);
void graph__adopt_derived(struct graph *g, struct gderived *d, uint32_t index);

/* ids.c */
uint32_t graph__new_id(struct graph_txn *t, bool edge);

/* read.c */
const struct grecord *graph__record(const struct graph_txn *t, struct gvalue entity);

/* write.c: graph__draft_property() adds a property to the record being built. The next two create
 * an entity from that record, under the given unused id. */
bool graph__draft_property(struct gctx *c, uint32_t key, struct gvalue value);
bool graph__put_node(struct gctx *c, uint32_t id);
bool graph__put_edge(struct gctx *c, uint32_t id, struct graph_edge edge);

/* index.c: removes an entity from the indexes on a label and key (or GRAPH_ANY) before a change or,
 * with `add`, reinserts it afterwards. */
void graph__reindex(struct graph_txn *t, struct gvalue entity, uint32_t label, uint32_t key,
                    bool add);
/* Returns GRAPH_NONE if there is none. */
uint32_t graph__find_index(const struct graph_txn *t, const struct graph_index *like);
bool graph__add_index(struct gctx *c, const struct graph_index *index);
void graph__remove_index(struct graph_txn *t, uint32_t id);
bool graph__check_index(const struct graph_txn *t, uint32_t id);

/* effects.c: each appends to t->effect. */
void graph__log_name(struct graph_txn *t, enum graph_names kind, uint32_t id);
void graph__log_create(struct graph_txn *t, struct gvalue entity);
void graph__log_property(struct graph_txn *t, struct gvalue entity, uint32_t key);
void graph__log_label(struct graph_txn *t, uint32_t node, uint32_t label, bool present);
void graph__log_delete(struct graph_txn *t, struct gvalue entity);
void graph__log_index(struct graph_txn *t, const struct gdefinition *d, bool present);

#endif
