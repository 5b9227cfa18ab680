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
    struct buf pages;   /* Pointers to pages of PAGE_IDS entries each. A page may be NULL. */
    struct buf pending; /* The ids whose entry may differ from the newest committed version. */
    /* The query whose snapshot the pending entries currently reflect, identified by its random
     * state, or 0. A query that searches once per row then needs to refresh them only once. */
    uint64_t viewer;
    /* The ids whose entries were changed, or stopped being pending, since the oldest open
     * transaction began. Log positions count from the first item ever logged; `log_start` is the
     * position of the oldest one kept. */
    struct buf log;
    uint64_t log_start, newest_txn;
    /* A cache: query `checker` has found that no log item before position `checked` differs from
     * its snapshot. */
    uint64_t checker, checked;
    size_t entry_bytes;
    uint64_t tenant; /* The workspace that is charged `counted_bytes` for the index, or 0. */
    struct workspace_totals *payer; /* Its totals, or NULL while the node does not know it. */
    size_t counted_bytes;
    bool is_counted;   /* It is one of the payer's `graph_indexes`. */
    bool has_new_page; /* See gderived_suspend_if_outgrown(). */

    uint32_t searches; /* How many have it open. Its content is not freed before they end. */
    enum { CONTENT_NONE, CONTENT_USABLE, CONTENT_FREEING } content;
    uint32_t free_cursor;
    struct buf
        lost; /* A byte for each page: 1 if all its ids must become pending before a search. */
    struct gsuspension {
        const char *error; /* NULL unless the index is suspended. */
        /* It resumes with this much room, after so many changes, or when the culprit changes. */
        size_t needed_bytes;
        uint32_t changes, culprit;
    } suspension;

    struct text *text; /* NULL in a vector index. */
    struct buf owners; /* The entity id for each document number of `text`. */
    double weight;

    struct vectors *vectors; /* The vector index, which uses entity ids as document numbers. */
    uint32_t dimension, ef_runtime;
    bool cosine;
    struct { /* Saved links that wait for their vectors (links.c). */
        struct buf records;
        /* The links wait until the graph has this many entities. 0 once it has. */
        uint64_t awaited;
        uint32_t linked;
        uint32_t name; /* A buffer for the entity id that serves as a vector's name. */
    } links;
};

/* Hands saved links to the index if all their vectors are in it. Returns false if there was nothing
 * to do. */
bool gderived__restore_links(struct gderived *d);

static inline struct gvalue gderived__entity(const struct gderived *d, uint32_t id)
{
    return d->on.edges ? gv_edge(id) : gv_node(id);
}
/* Collects the indexes of that kind on a label into `out`, keyed by property id. `key` is a property's
 * name, or null for all. Fails if there is no such vector index. */
bool gderived__find(struct gctx *c, enum graph_index_kind kind, bool edges, struct gvalue label,
                    struct gvalue key, struct gidset *out);
/* Brings the indexes up to date with the query's snapshot. Close them afterwards, even if it fails. */
bool gderived__open(struct gctx *c, const struct gidset *indexes);
void gderived__close(struct gctx *c, const struct gidset *indexes);
/* The ids for which a search cannot trust the indexes, because other work has changed their entries
 * to differ from the query's snapshot. The search must evaluate these from their property
 * values. */
struct gdrift {
    struct gidset ids;
    uint64_t *from; /* For each index, the position in its log up to which `ids` is complete. */
};
/* Call gderived__begin_drift() after gderived__open(), and gderived__end_drift() after reading the
 * indexes. */
bool gderived__begin_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *out);
bool gderived__end_drift(struct gctx *c, const struct gidset *indexes, struct gdrift *drift);
/* For each of `indexes`, adds to `out` a private index with only the entities in `ids`, as the
 * query sees them. The caller frees them with gderived_free(), also after a failure. */
bool gderived__copy(struct gctx *c, const struct gidset *indexes, const struct gidset *ids,
                    struct gidset *out);
/* Returns the value that the index should hold for this id in the query's snapshot, or null. */
struct gvalue gderived__value(struct gctx *c, const struct gderived *d, uint32_t id);
/* Returns the entity id of a document of the text index, or GRAPH_NONE if the entity has a
 * different text in the query's snapshot. */
uint32_t gderived__owner(struct gctx *c, const struct gderived *d, uint32_t doc);

#endif
