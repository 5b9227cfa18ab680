/* shard/exec/neighbours.h: the keys that lie beside an evicted key in memory. These functions run
 * on the thread that holds the shard. */
#ifndef MOON_EXEC_NEIGHBOURS_H
#define MOON_EXEC_NEIGHBOURS_H

#include "shard/base/buf.h"

struct record;
struct shard;

struct candidate {
    /* The record may have been freed since it was noted; check with db_holds(). */
    struct record *record;
    uint64_t hash;
    uint64_t disuse; /* The key's score when it was noted. Higher means less useful. */
    uint16_t slot;
    uint8_t db;
};

struct neighbours { /* A zeroed one is empty. */
    /* Candidates: first the victims, and then the keys that stay and are to be moved. */
    struct buf list;
    uint32_t victims, at;
    uint32_t pause; /* Evictions that pass before the next neighbours are gathered. */
};

/* Call it once for each sampled victim. Returns true if that one's neighbours should be gathered. */
bool neighbours_are_due(struct neighbours *n, uint64_t evictable_keys);
/* Notes the records in the victim's slab run for which `is_alike` returns true. That function may
 * read only the head of a record and its expiry time. */
void neighbours_gather(struct neighbours *n, const struct candidate *victim,
                       bool (*is_alike)(void *ctx, const struct record *r, uint64_t *disuse_out),
                       void *ctx);
/* Takes the next noted key. When there is none left, it moves a few of the keys that stay, and
 * returns false. */
bool neighbours_next(struct neighbours *n, struct shard *s, struct candidate *out);
void neighbours_free(struct neighbours *n);

#endif
