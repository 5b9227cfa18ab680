/* tests/unit/engines/search/vector/vfix.h: a fixture that keeps vectors both in a struct vectors
 * and in a plain array, and can search either. */
#ifndef MOON_TESTS_VFIX_H
#define MOON_TESTS_VFIX_H

#include "engines/search/vector/graph.h"
#include "engines/search/vector/vector.h"
#include "shard/base/rng.h"

struct vfix {
    struct vectors *v;
    struct vector_opts opts;
    float *rows; /* This has docs_max * dim elements. */
    bool *has;   /* whether each document exists */
    uint32_t docs_max;
};
void vfix_open(struct vfix *f, const struct vector_opts *opts, uint32_t docs_max);
void vfix_close(struct vfix *f);
/* Puts the current row of `doc` into the index. */
void vfix_put(struct vfix *f, uint32_t doc);
void vfix_remove(struct vfix *f, uint32_t doc);
void vfix_settle(struct vfix *f); /* Runs the background work to its end. */

float normal(struct rng *r);
/* Fills the row of `doc` with a random vector around `center`, or around the origin if that is
 * NULL. `noise` is the standard deviation. */
void vfix_draw(struct vfix *f, uint32_t doc, struct rng *r, const float *center, float noise);

/* Finds the exact nearest neighbours in double precision among the documents in `only`, or all if
 * that is NULL. Returns their number, and stores the nearest first. */
uint32_t vfix_exact(const struct vfix *f, const float *query, const uint64_t *only,
                    struct vector_hit *out, uint32_t k);
struct vector_query vfix_query(struct vfix *f, const float *query, uint32_t k);
/* Runs the query, in several slices if `slice_us` is small. Returns the number of hits. */
uint32_t vfix_search(struct vfix *f, const struct vector_query *q, uint32_t slice_us,
                     struct vector_hit *out, uint32_t most);
/* Returns how many of the k nearest neighbours are among the hits. A hit that ties with the k-th
 * neighbour counts too. */
uint32_t vfix_right(const struct vfix *f, const float *query, const uint64_t *only, uint32_t k,
                    const struct vector_hit *hits, uint32_t count);

#endif
