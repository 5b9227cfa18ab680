/* shard/types/zset_algebra.h: union, intersection and difference of sorted sets, and of plain sets,
 * whose members have the score 1. The sources are not changed. To only count an intersection, use
 * set_inter(). */
#ifndef MOON_TYPES_ZSET_ALGEBRA_H
#define MOON_TYPES_ZSET_ALGEBRA_H

#include "shard/types/record.h"
#include "shard/types/set_gather.h"

/* With ZSET_COUNT, each source that has the member contributes its weight, whatever the score. */
enum zset_aggregate { ZSET_SUM, ZSET_MIN, ZSET_MAX, ZSET_COUNT };
struct zset_source {
    const struct record *record; /* NULL for a missing key. */
    double weight;
    uint32_t place; /* The call uses this field internally. */
};

/* These give the result's members and scores, sorted and without NaN. The members are borrowed from
 * the sources, and the caller frees *out with gather_free(). Scores are aggregated in Redis's
 * order, from the smallest source up, which reorders `sources`. There must be at least one. They
 * return false, with nothing to free, if memory runs out. */
MUST_CHECK bool zset_union(struct zset_source *sources, uint32_t count, enum zset_aggregate how,
                           struct gather *out);
MUST_CHECK bool zset_inter(struct zset_source *sources, uint32_t count, enum zset_aggregate how,
                           struct gather *out);
/* Computes the difference, whose members keep their scores from the first source. */
MUST_CHECK bool zset_diff(const struct record **sources, uint32_t count, struct gather *out);

/* Builds a sorted set from the result of a union, intersection or difference, in the encoding that
 * Redis would choose. Returns NULL if memory runs out. */
MUST_CHECK struct record *zset_try_build(struct bytes key, const struct gather *members);

#endif
