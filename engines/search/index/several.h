/* engines/search/index/several.h: documents with several vectors in one field, which JSON allows.
 * The first vector is in the field's store. The others are in a second store under their own
 * numbers. A search queries both stores and keeps the nearest vector of each document. The second
 * store has a private graph on each shard, and checkpoints do not save its links. */
#ifndef MOON_SEARCH_INDEX_SEVERAL_H
#define MOON_SEARCH_INDEX_SEVERAL_H

#include "engines/search/index/index.h"

/* `which` is the vector's number within the document, and is not 0. Returns false if the blob is
 * not a vector. */
MUST_CHECK bool several_put(union store *s, uint32_t first, uint32_t which, struct bytes blob);
void several_remove(union store *s, uint32_t first);
bool several_work(union store *s, uint32_t budget_us); /* Returns true to be called again. */
bool several_free_some(union store *s);                /* Returns true to be called again. */
uint64_t several_bytes(const union store *s);

/* Like a vector_search, but over all vectors of a field. The query must outlive the search, which
 * fills in its `source`. field_search_new() returns NULL if the blob is not a valid vector. */
struct field_search;
struct field_search *field_search_new(union store *s, const struct vector_query *q);
/* Searches until the deadline `until`. Returns true if it must be called again. */
bool field_search_run(struct field_search *f, uint64_t until);
/* Passes each hit to `take`. Returns true if the deadline `until` comes first; the next call then
 * continues. */
bool field_search_take(struct field_search *f,
                       void (*take)(void *ctx, const struct vector_hit *hit), void *ctx,
                       bool is_costly, uint64_t until);
const struct vector_hit *field_search_hits(const struct field_search *f, uint32_t *count_out);
void field_search_free(struct field_search *f);
/* Returns the distance of the document's nearest vector, or NaN if it has none. */
float field_distance(const union store *s, const struct doc *doc, struct bytes query,
                     struct arena *arena);
/* Searches compute distances in single precision. For a FLOAT64 field this recomputes the distance
 * in double precision; otherwise it returns `distance`. */
double field_refine(const union store *s, const struct doc *doc, struct bytes query,
                    double distance);

#endif
