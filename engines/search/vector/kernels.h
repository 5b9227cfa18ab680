/* engines/search/vector/kernels.h: SIMD kernels that compare quantized vectors, with the widest
 * instructions that the processor has. All variants give bit-identical results. */
#ifndef MOON_SEARCH_VECTOR_KERNELS_H
#define MOON_SEARCH_VECTOR_KERNELS_H

#include "engines/search/vector/codec.h"
#include "engines/search/vector/store.h"

/* Sums over the components of two vectors. */
struct sums {
    double first;  /* The sum of the products, or of the squared differences. */
    double square; /* With products: the squared length of the second vector. */
};

struct kernels {
    const char *name;
    /* Computes the cosine between the probe and each node's code. Indexed by bits per dimension. */
    void (*cosines[9])(const struct codec *c, const struct probe *p,
                       const struct node *const *nodes, uint32_t count, float *out);
    /* Returns the dot product of two vectors of `count` floats, a multiple of 8. With `apart`,
     * returns their squared distance. */
    float (*floats)(const float *a, const float *b, uint32_t count, bool apart);
    /* Unpacks a code into c->width signed levels, and returns their sum. */
    int32_t (*unpack)(const struct codec *c, const uint8_t *code, int8_t *out);
    /* Rotates c->width floats in place, preserving lengths and angles. */
    void (*rotate)(const struct codec *c, float *x);
    /* Sums the products of `a` and `b`, or with `apart` their squared differences. `b` need not be
     * aligned. */
    void (*sums)(const double *a, const float *b, uint32_t count, bool apart, struct sums *out);
};

extern const struct kernels kernels_plain, kernels_neon;
/* Portable kernels, for instruction sets that have no faster version. */
float plain_floats(const float *a, const float *b, uint32_t count, bool apart);
void plain_rotate(const struct codec *c, float *x);
void plain_sums(const double *a, const float *b, uint32_t count, bool apart, struct sums *out);

/* This many nodes are prefetched. Each is on another page, and TLB misses overlap too. */
#define PREFETCH_AHEAD 12u

HOT_INLINE void prefetch_node(const struct node *n, uint32_t code_bytes)
{
    const uint8_t *at = (const uint8_t *)n, *end = n->code + code_bytes;
    for (; at < end; at += 64)
        __builtin_prefetch(at);
}

#define KERNELS_MAX 4u
/* Lists the kernels that this processor can run, the best first. Returns their number. */
uint32_t kernels_usable(const struct kernels *out[KERNELS_MAX]);

#endif
