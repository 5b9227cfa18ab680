/* shard/exec/neighbours.h: finds the keys that are next to an evicted key in memory. These
 * functions run on the thread that holds the shard. */
#ifndef MOON_EXEC_NEIGHBOURS_H
#define MOON_EXEC_NEIGHBOURS_H

#include "shard/base/buf.h"

struct record;
struct shard;

struct candidate {
    /* The record may have been freed since it became a candidate; check with db_holds(). */
    struct record *record;
    uint64_t hash;
    /* The key's eviction score when it became a candidate. Higher means less useful. */
    uint64_t disuse;
    uint16_t slot;
    uint8_t db;
};

struct neighbours { /* A zeroed struct is empty. */
    /* Array of struct candidate: first the keys to evict, then the remaining keys, which are to be
     * moved. */
    struct buf list;
    uint32_t victims, at;
    uint32_t pause; /* The number of evictions to wait before gathering neighbours again. */
};

/* Call it once for each sampled victim. Returns true if the victim's neighbours in memory should be
 * gathered. */
bool neighbours_are_due(struct neighbours *n, uint64_t evictable_keys);
/* Queues for eviction the records in the victim's slab run for which `is_alike` returns true. That
 * callback may read only the head of a record and its expiry time. */
void neighbours_gather(struct neighbours *n, const struct candidate *victim,
                       bool (*is_alike)(void *ctx, const struct record *r, uint64_t *disuse_out),
                       void *ctx);
/* Takes the next neighbour to evict. When none is left, it moves a few of the surviving keys out of
 * the slab run, and returns false. */
bool neighbours_next(struct neighbours *n, struct shard *s, struct candidate *out);
void neighbours_free(struct neighbours *n);

#endif
