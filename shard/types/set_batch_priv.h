/* shard/types/set_batch_priv.h: reads the members of a set or sorted set in small batches, so that
 * the cache misses of their lookups in other sets overlap. For set_algebra.c and zset_algebra.c. */
#ifndef MOON_TYPES_SET_BATCH_PRIV_H
#define MOON_TYPES_SET_BATCH_PRIV_H

#include "shard/types/set.h"
#include "shard/types/zset.h"

#define BATCH 16u

struct batch_source { /* A sorted set is walked in its order. */
    const struct record *record;
    union {
        struct set_iter set;
        struct zset_iter packed;
        struct bptree_cursor full;
    } at;
};
struct batch {
    struct set_member members[BATCH];
    double scores[BATCH]; /* The scores in the source, or 1 for a plain set. */
    uint8_t left[BATCH];  /* The indexes of the members that have not been filtered out. */
    uint32_t count;       /* The length of `left`. */
};

/* An index for a listpack that is searched often. It finds members by a hash of their bytes. */
#define BATCH_PLACES 512u
struct batch_index {
    /* The offset of a listpack entry, or 0 for a free place. No entry is at offset 0. */
    uint16_t places[BATCH_PLACES];
};
/* The indexes of the first few sources, on the caller's stack. */
#define BATCH_INDEXES 4u
struct batch_indexes {
    bool made[BATCH_INDEXES];
    struct batch_index of[BATCH_INDEXES];
};

static inline bool batch_takes(const struct record *r)
{
    return record_type(r) == VALUE_SET || record_type(r) == VALUE_ZSET;
}
void batch_start(const struct record *r, struct batch_source *s_out);
/* Fills the batch with the next members. Its count is 0 at the end. */
void batch_fill(struct batch *b, struct batch_source *s);
/* Builds a hash index of `r`, the i-th source set, if that is worthwhile for `members` lookups. */
void batch_index(struct batch_indexes *x, uint32_t i, const struct record *r, uint64_t members);
/* Returns true if m is a member of r, the i-th source, and gives its score. */
MUST_CHECK bool batch_find(const struct batch_indexes *x, uint32_t i, const struct record *r,
                           struct set_member *m, double *score_out);
/* Prefetches the memory that looking up the batch's members in `r` will read. */
void batch_prefetch(struct batch *b, const struct record *r);

static inline struct set_member *batch_member(struct batch *b, uint32_t i)
{
    return &b->members[b->left[i]];
}

#endif
