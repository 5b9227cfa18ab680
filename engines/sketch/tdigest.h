/* engines/sketch/tdigest.h: a t-digest (Dunning and Ertl, 2019), which estimates quantiles from
 * centroids: means with a weight. Centroids are small near both ends and large in the middle. They
 * are kept in order: a new value becomes a centroid of its own, and neighbours are merged when the
 * array is full. The newest values are buffered at the end of the array and sorted in as a batch.
 * That does not change the logical content, so a read may do it too. There is no plane; the
 * centroids are part of the head. */
#ifndef MOON_SKETCH_TDIGEST_H
#define MOON_SKETCH_TDIGEST_H

#include "engines/sketch/sketch.h"

#define TDIGEST_COMPRESSION_MAX 100000
#define TDIGEST_WEIGHT_MAX 0x1p53 /* The largest weight that a double can count exactly. */

struct centroid {
    double mean, weight;
};

struct tdigest_head { /* The payload of SKETCH_CREATE is the compression alone. */
    uint64_t compression, merges;
    double min, max;
};

struct tdigest {
    struct sketch sketch;
    struct tdigest_head head;
    double weight; /* The total weight of all centroids. */
    struct centroid *centroids;
    uint32_t count, room;
    /* The number of buffered centroids at the end of the array. They are sorted only among
     * themselves. */
    uint32_t waiting;
};

static inline uint64_t tdigest_capacity(const struct tdigest *t)
{
    return 6 * t->head.compression + 10;
}
/* Returns RC_TOOBIG if the digest has TDIGEST_WEIGHT_MAX values. */
enum rc tdigest_add(struct tdigest *t, double value);
/* Reserves memory, so that the next `values` calls of tdigest_add() cannot run out of it. */
enum rc tdigest_prepare(struct tdigest *t, uint64_t values);
uint64_t tdigest_growth_bytes(const struct tdigest *t, uint64_t values); /* What that would add. */
/* To undo additions since which nothing was merged, take back each value, and then rewind to the
 * old header. In between, the digest is not usable. Returns false if the value is missing. */
MUST_CHECK bool tdigest_take_back(struct tdigest *t, double value);
void tdigest_rewind(struct tdigest *t, const struct tdigest_head *head);
enum rc tdigest_absorb(struct tdigest *t, const struct tdigest *other);

/* The three estimate functions below need a digest that is not empty. Ranks run from 0 to
 * `weight`. */
double tdigest_value_at(const struct tdigest *t, double rank);
/* Returns the weight below `value`, plus half of the weight equal to it. */
double tdigest_rank_of(const struct tdigest *t, double value);
double tdigest_mean_between(const struct tdigest *t, double low_rank, double high_rank);

#endif
