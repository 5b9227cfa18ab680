/* shard/types/zset.h: sorted sets. Encodings: listpack (member, score, … in order), skiplist (the
 * name Redis gives the full form; here a counted B+ tree by (score, member) and a struct table by
 * member).
 *
 * A member given to zset_put must not point into the record that it changes; zset_remove may be
 * given what a read of the same record has returned. */
#ifndef MOON_TYPES_ZSET_H
#define MOON_TYPES_ZSET_H

#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/ds/bptree.h"
#include "shard/types/record.h"

/* Returns an empty sorted set. */
MUST_CHECK struct record *zset_try_new(struct bytes key, int64_t expire_ms);
/* Converts the set before `count` members of up to `longest_bytes` are added, if they are too many
 * or too long for a packed one. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool zset_try_expect(struct record **r, uint64_t count, size_t longest_bytes);
uint64_t zset_len(const struct record *r);
MUST_CHECK bool zset_score(const struct record *r, struct bytes member, double *out);
/* Adds a member or changes its score, which must not be NaN. Returns 1 if it was added, 0 if it
 * existed, and -1 if memory runs out. */
int zset_put(struct record **r, struct bytes member, double score);

enum zset_how { /* The options of ZADD. GT and LT apply only to existing members. */
                ZSET_NX = 1 << 0,
                ZSET_XX = 1 << 1,
                ZSET_GT = 1 << 2,
                ZSET_LT = 1 << 3,
                ZSET_INCR = 1 << 4, /* The score is added to the existing one. */
};
enum zset_result {
    ZSET_NOMEM = -1, /* Nothing has changed. */
    ZSET_SAME,       /* The member already had this score. */
    ZSET_ADDED,
    ZSET_MOVED,   /* The member had another score. */
    ZSET_REFUSED, /* A condition in `how` did not hold. */
    ZSET_NAN,     /* ZSET_INCR met infinities of both signs. Nothing has changed. */
};
/* Like zset_put() with the options of enum zset_how, in one lookup. *score must not be NaN, and
 * becomes the member's score. It is undefined after ZSET_REFUSED, ZSET_NAN and ZSET_NOMEM. */
MUST_CHECK enum zset_result zset_update(struct record **r, struct bytes member, uint32_t how,
                                        double *score);
/* Returns true if the member existed. If the set becomes empty, the caller must delete it. */
bool zset_remove(struct record **r, struct bytes member);
/* Gives the member's ascending rank, from 0. Returns false if it is missing. */
MUST_CHECK bool zset_rank(const struct record *r, struct bytes member, uint64_t *rank_out);

struct zset_range { /* A range of scores. */
    double min, max;
    bool min_open, max_open;
};
/* A range of members, for equal scores. The bounds '-' and '+' are unbounded, with NULL data. */
struct zset_lex {
    struct bytes min, max;
    bool min_open, max_open, min_unbounded, max_unbounded;
    bool empty; /* The minimum is "+", or the maximum is "-". */
};
/* Returns how many members are in the range, and gives the ascending rank of the first. */
uint64_t zset_count_scores(const struct record *r, const struct zset_range *range,
                           uint64_t *first_rank_out);
uint64_t zset_count_lex(const struct record *r, const struct zset_lex *range,
                        uint64_t *first_rank_out);
/* Removes `count` members from ascending rank `first` on. */
void zset_remove_ranks(struct record **r, uint64_t first, uint64_t count);

struct zset_iter {
    const struct record *record;
    uint64_t left; /* The number of remaining members. */
    /* In a packed set: the offset of the next member's start or, downwards, its end. */
    uint64_t at;
    struct bptree_cursor cursor;
    int8_t step;
};
/* Starts at an ascending rank, and goes upwards (+1) or downwards (-1). A rank past the end yields
 * nothing. Any change invalidates the iterator. */
void zset_iter_start(const struct record *r, uint64_t rank, int step, struct zset_iter *it_out);
MUST_CHECK bool zset_iter_next(struct zset_iter *it, char tmp[NUM_I64_TEXT_MAX],
                               struct bytes *member_out, double *score_out);
uint64_t zset_scan(const struct record *r, uint64_t cursor,
                   void (*each)(void *ctx, struct bytes member, double score), void *ctx);
/* The sorted set must not be empty. */
struct bytes zset_random(const struct record *r, struct rng *rng, char tmp[NUM_I64_TEXT_MAX],
                         double *score_out);

#endif
