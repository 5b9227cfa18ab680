/* engines/search/vector/kernels.h: codes compared, by the widest instructions that the processor has. All levels give the
 * same numbers, bit for bit. */
#ifndef MOON_SEARCH_VECTOR_KERNELS_H
#define MOON_SEARCH_VECTOR_KERNELS_H

#include "engines/search/vector/codec.h"
#include "engines/search/vector/store.h"

/* Sums over the components of two vectors. */
struct sums {
    double first;  /* The products, or the squares of the differences. */
    double square; /* With products: the square of the second vector. */
};

struct kernels {
    const char *name;
    /* The cosine of the probe with the code of each node. By bits of a code. */
    void (*cosines[9])(const struct codec *c, const struct probe *p,
                       const struct node *const *nodes, uint32_t count, float *out);
    /* The product of two vectors of `count` floats, a multiple of 8, or (apart) the square of their distance. */
    float (*floats)(const float *a, const float *b, uint32_t count, bool apart);
    /* The steps of a code, c->width of them. Returns their sum. */
    int32_t (*unpack)(const struct codec *c, const uint8_t *code, int8_t *out);
    /* Turns c->width floats; lengths and angles stay. */
    void (*rotate)(const struct codec *c, float *x);
    /* Products with floats that need not be aligned, or (apart) the squares of what lies between. */
    void (*sums)(const double *a, const float *b, uint32_t count, bool apart, struct sums *out);
};

extern const struct kernels kernels_plain, kernels_neon;
/* These portable kernels serve the CPU levels that have no faster ones. */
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
