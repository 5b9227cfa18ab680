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
    struct buf pages;   /* pointers to the entries of PAGE_IDS ids each, or NULL */
    struct buf pending; /* ids whose entry may differ from the newest committed version */
    /* The query that the pending entries agree with, known by its random state; 0: none. One that searches once for each of
     * its rows then catches up only once. */
    uint64_t viewer;
    size_t entry_bytes;

    struct text *text; /* NULL in a vector index */
    struct buf owners; /* the id behind each document number of `text` */
    double weight;

    struct vectors *vectors; /* its document numbers are ids */
    uint32_t dimension, ef_runtime;
    bool cosine;
};

static inline struct gvalue gderived__entity(const struct gderived *d, uint32_t id)
{
    return d->on.edges ? gv_edge(id) : gv_node(id);
}
/* The indexes of that kind on a label, by the id of their property, each caught up with what the query sees. `key` is a
 * property's name, or null for all. Fails if there is none. */
bool gderived__open(struct gctx *c, enum graph_index_kind kind, bool edges, struct gvalue label,
                    struct gvalue key, struct gidset *out);
/* What belongs in the index for this id as the query sees it; else null. */
struct gvalue gderived__value(struct gctx *c, const struct gderived *d, uint32_t id);
/* The id behind a document of the text index; GRAPH_NONE unless the query sees that very text there. */
uint32_t gderived__owner(struct gctx *c, const struct gderived *d, uint32_t doc);

#endif
