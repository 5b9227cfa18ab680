/* shard/types/set_algebra.h: intersection, union and difference of sets. The sources are not
 * changed, and missing ones are NULL. Each member of the result reaches the sink once. Sorted sets
 * count as sets here: a member comes with its score in the set that it was taken from, or 1. For
 * set_diff() these are the first set's scores, in its order. */
#ifndef MOON_TYPES_SET_ALGEBRA_H
#define MOON_TYPES_SET_ALGEBRA_H

#include "shard/types/set.h"

struct set_sink {
    bool (*take)(void *ctx, struct set_member *m, double score); /* Returns false to stop. */
    /* Called for each member of a batch before it is taken, to prefetch what taking it will read.
     * May be NULL. */
    void (*prefetch)(void *ctx, struct set_member *m);
    void *ctx;
};

/* Computes the intersection. It reorders `sets`. */
void set_inter(const struct record **sets, uint32_t count, const struct set_sink *sink);
/* Returns false if memory runs out, before anything has reached the sink. */
MUST_CHECK bool set_union(const struct record **sets, uint32_t count, const struct set_sink *sink);
MUST_CHECK bool set_diff(const struct record **sets, uint32_t count, const struct set_sink *sink);
/* Computes the union in the order of first occurrence, without allocating. Returns false, with
 * nothing passed on, if there are so many sets that set_each() is better. */
MUST_CHECK bool set_union_in_order(const struct record *const *sets, uint32_t count,
                                   const struct set_sink *sink);
/* Passes on all members of all sets, with duplicates, for a sink that removes those itself. */
void set_each(const struct record *const *sets, uint32_t count, const struct set_sink *sink);

/* Returns true if Redis computes this difference by copying the first set and removing members. The
 * result then has the encoding of such a copy (set_try_new_like()). It is only for plain sets. */
bool set_diff_is_copy(const struct record *const *sets, uint32_t count);

#endif
