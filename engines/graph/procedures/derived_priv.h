/* engines/graph/procedures/derived_priv.h: the content of a full-text or vector index, for its queries. */
#ifndef MOON_GRAPH_DERIVED_PRIV_H
#define MOON_GRAPH_DERIVED_PRIV_H

#include "engines/graph/procedures/procedures_priv.h"
#include "engines/graph/store/derived.h"
#include "engines/search/text/text.h"
#include "engines/search/vector/vector.h"
#include "shard/base/buf.h"

struct gderived {
    struct graph_index_key on;
    struct buf pages;   /* Pointers to the entries of PAGE_IDS ids each, or NULL. */
    struct buf pending; /* The ids whose entry may differ from the newest committed version. */
    /* The query that the pending entries agree with, identified by its random state, or 0. A query
     * that searches once for each of its rows then catches up only once. */
    uint64_t viewer;
    /* The entries that were changed, or lost their marks, since the oldest open transaction began.
     * Positions in it count from the first item ever, and `log_start` is that of its front. */
    struct buf log;
    uint64_t log_start, newest_txn;
    /* The query that last found no entry of the log to differ from its view, up to that position. */
    uint64_t checker, checked;
    size_t entry_bytes;

    struct text *text; /* It is NULL in a vector index. */
    struct buf owners; /* The id for each document number of `text`. */
    double weight;

    struct vectors *vectors; /* Its document numbers are the ids themselves. */
    uint32_t dimension, ef_runtime;
    bool cosine;
    struct { /* Saved links that wait for their vectors (links.c). */
        struct buf records;
        uint64_t awaited; /* The entities that the graph has yet to reach, or 0. */
        uint32_t linked;
        uint32_t name; /* Room for the id that names a vector. */
    } links;
};

/* Hands saved links to the index if all their vectors are in it. Returns false if there was nothing
 * to do. */
bool gderived__restore_links(struct gderived *d);

static inline struct gvalue gderived__entity(const struct gderived *d, uint32_t id)
{
    return d->on.edges ? gv_edge(id) : gv_node(id);
}
/* The indexes of that kind on a label, by the id of their property, each caught up with what the query sees. `key` is a
 * property's name, or null for all. Fails if there is none. */
bool gderived__open(struct gctx *c, enum graph_index_kind kind, bool edges, struct gvalue label,
                    struct gvalue key, struct gidset *out);
/* The ids for which a search cannot trust the indexes, because other work has moved their entries
 * away from the query's snapshot. The search must judge these by their values. */
struct gdrift {
    struct gidset ids;
    uint64_t *from; /* For each index, the position in its log up to which `ids` is complete. */
};
/* Call the first after gderived__open(), and the second after reading the indexes. */
bool gderived__begin_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *out);
bool gderived__end_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *drift);
/* Adds to `out` a private index like each of `indexes`, which has only those ids, as the query sees
 * them. The caller frees them with gderived_free(), also after a failure. */
bool gderived__copy(struct gctx *c, const struct gidset *indexes, const struct gidset *ids,
                    struct gidset *out);
/* Returns what belongs in the index for this id as the query sees it, or null. */
struct gvalue gderived__value(struct gctx *c, const struct gderived *d, uint32_t id);
/* Returns the id of a document of the text index, or GRAPH_NONE unless the query sees that very
 * text there. */
uint32_t gderived__owner(struct gctx *c, const struct gderived *d, uint32_t doc);

#endif
