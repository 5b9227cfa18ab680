/* engines/search/index/several.h: documents with several vectors in one field, as JSON can have them. The first lies in the store of
 * the field. The others lie in a second store under numbers of their own, and a search asks both and keeps the nearest vector of
 * each document. The second store has a graph of its own on each shard, and checkpoints save no links of it. */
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

/* Like a vector_search, over all vectors of a field. The query is borrowed until the end, and gets
 * its source set. Creating one returns NULL if the blob is not a vector. */
struct field_search;
struct field_search *field_search_new(union store *s, const struct vector_query *q);
/* Searches until that time. Returns true if it must be called again. */
bool field_search_run(struct field_search *f, uint64_t until);
/* Passes each hit to `take`. Returns true if the time is over first. The next call then goes on. */
bool field_search_take(struct field_search *f,
                       void (*take)(void *ctx, const struct vector_hit *hit), void *ctx,
                       uint64_t until);
const struct vector_hit *field_search_hits(const struct field_search *f, uint32_t *count_out);
void field_search_free(struct field_search *f);
/* Returns the distance of the document's nearest vector, or NaN if it has none. */
float field_distance(const union store *s, const struct doc *doc, struct bytes query,
                     struct arena *arena);
/* Searches measure in floats. For a FLOAT64 field this measures again with all digits, and otherwise returns `distance`. */
double field_refine(const union store *s, const struct doc *doc, struct bytes query,
                    double distance);

#endif
