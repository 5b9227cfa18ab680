/* engines/search/query/distances.h: the distances that a VECTOR_RANGE has found, by document. This
 * is an open-addressing hash table that never resizes, so filling it can pause anywhere. One query
 * on one shard owns it. */
#ifndef MOON_SEARCH_QUERY_DISTANCES_H
#define MOON_SEARCH_QUERY_DISTANCES_H

#include <math.h>

#include "engines/search/vector/vector.h"
#include "shard/base/mem.h"

struct distances {
    struct vector_hit
        *entries; /* Each entry holds its document's number + 1, or 0 if it is free. */
    uint32_t mask;
};

static inline size_t distances_bytes(const struct distances *d)
{
    return ((size_t)d->mask + 1) * sizeof *d->entries;
}

static inline void distances_init(struct distances *d, uint32_t count)
{
    d->mask = UINT32_MAX >> __builtin_clz((count + count / 4) | 1);
    d->entries = mem_zalloc(MEM_EXEC, distances_bytes(d));
}

static inline void distances_free(struct distances *d)
{
    mem_free(MEM_EXEC, d->entries, distances_bytes(d));
}

static inline struct vector_hit *distances_entry(const struct distances *d, uint32_t doc)
{
    uint32_t at = (uint32_t)(doc * UINT64_C(0x9e3779b97f4a7c15) >> 32);
    while (d->entries[at & d->mask].doc != 0 && d->entries[at & d->mask].doc != doc + 1)
        at++;
    return &d->entries[at & d->mask];
}

/* Stores a document's distance. Does nothing if the table is only zeroed, not initialized. */
static inline void distances_put(struct distances *d, uint32_t doc, float distance)
{
    if (d->entries != NULL) *distances_entry(d, doc) = (struct vector_hit){doc + 1, distance};
}

/* Returns NaN for a document that is not in the table. */
static inline float distances_get(const struct distances *d, uint32_t doc)
{
    const struct vector_hit *hit = d->entries != NULL ? distances_entry(d, doc) : NULL;
    return hit != NULL && hit->doc != 0 ? hit->distance : NAN;
}

#endif
