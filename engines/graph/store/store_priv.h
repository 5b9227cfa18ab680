/* engines/graph/store/store_priv.h: versions and transactions. */
#ifndef MOON_GRAPH_STORE_PRIV_H
#define MOON_GRAPH_STORE_PRIV_H

#include "engines/graph/store/codec.h"
#include "engines/graph/store/graph.h"
#include "engines/graph/store/record.h"
#include "engines/graph/store/slots.h"
#include "engines/graph/store/tree.h"
#include "shard/base/assert.h"

#define GRAPH_TYPES_MAX 0x7FFFu
#define GRAPH_NAMES_MAX 0xFFFFu /* This limits labels, property keys, and the bytes of a name. */
#define GRAPH_INDEXES_MAX 4096u

struct gname {
    struct gblock head;
    size_t len;
    uint8_t text[];
};
struct gdefinition {
    struct gblock head;
    struct graph_index index; /* Its options are not set. */
    size_t options_len;
    uint8_t options[]; /* The options, encoded. */
};

struct gversion {
    struct gslots entities[2]; /* The nodes and the edges. */
    struct gslots names[3], indexes;
    struct gtree *names_by_hash[3];
    struct gtree *labelled; /* A tree of (label, node). */
    uint64_t serial;        /* It is above that of all its blocks, and of the previous version. */
    uint64_t schema_stamp;
    size_t bytes, index_bytes;
    uint32_t names_version;
};

struct graph_txn {
    struct gversion now, base;
    struct graph *graph;
    struct graph_txn *older, *newer;
    struct buf kept; /* References to the retired blocks that it is the newest to see. */
    uint64_t number; /* A graph numbers its transactions as they begin. */
    bool writes, committed;
    bool replays; /* It applies an effect, so it logs none and checks no constraint. */
    struct gheap heap;
    struct grecord_draft draft;
    struct buf effect;
    /* The last slots of deleted nodes and edges, where they differ from those of `base`. Their pages are never committed. */
    struct gslots deleted[2];
    struct gheap deleted_pages;
    struct buf unchecked; /* The entities that constraints have yet to check. */
    uint32_t next_id[2];  /* Lower ids were in use at its start, or were given out since. */
    size_t charged;       /* The bytes that were charged to the query's memory. */
    uint64_t counters[GRAPH_COUNTER_COUNT];
};

/* The key of an edge in the hops of one end; the entry's id is the other end. */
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
    return edge ? (struct grecord *)(uintptr_t)slot->edge.record : slot->node.record;
}
static inline const union gslot *graph__slot(const struct gslots *s, uint32_t id)
{
    const union gslot *slot = gslots_find(s, id);
    assert(slot != NULL);
    return slot;
}

/* graph.c */
void graph__schema_changed(struct gversion *v);
/* Ends each write: counts its work and memory. May suspend. */
bool graph__charge(struct gctx *c);
void graph__derived_changed(struct graph *g, struct gderived *d, uint32_t id);
void graph__adopt_derived(struct graph *g, struct gderived *d, uint32_t index);

/* read.c */
const struct grecord *graph__record(const struct graph_txn *t, struct gvalue entity);

/* write.c: an entity with the given free id and the labels and properties of the draft. */
bool graph__draft_property(struct gctx *c, uint32_t key, struct gvalue value);
bool graph__put_node(struct gctx *c, uint32_t id);
bool graph__put_edge(struct gctx *c, uint32_t id, struct graph_edge edge);

/* index.c: takes an entity out of the indexes on a label and key (or GRAPH_ANY) before a change, or puts it in after. */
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
