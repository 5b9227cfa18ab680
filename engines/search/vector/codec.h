/* engines/search/vector/codec.h: quantizes vectors to a few bits per dimension (TurboQuant). After
 * a random rotation, every coordinate of a unit vector is close to normally distributed, so one
 * small codebook serves all coordinates of all vectors.
 *
 * The codebook's levels are integers, so that dot products of codes are the same on every
 * processor. Each code is stored with a `scale` that turns such a product into a cosine, which is
 * exact for the encoded vector itself.
 *
 * Layout: coordinates form groups of 64, which take 8 bytes per bit of precision. A group consists
 * of bit planes of 4, 2 and 1 bits, the widest first, which together give each coordinate's level
 * index. 8 bits are a single plane. In a plane of w bits, coordinate c is in byte c % 8w, from bit
 * w * (c / 8w). */
#ifndef MOON_SEARCH_VECTOR_CODEC_H
#define MOON_SEARCH_VECTOR_CODEC_H

#include <stdint.h>

#define CODEC_GROUP 64u
/* A query's quantized coordinates are within ± this, so that sums fit 16 bits. */
#define PROBE_MAX 63

struct kernels;
struct codec {
    const struct kernels *kernels;
    uint32_t dim;
    uint32_t width; /* The dimension, rounded up to whole groups. */
    uint32_t groups;
    uint32_t bytes; /* The size of one quantized vector. */
    /* Bits per dimension: 1 to 6, or 8. With 0, nodes hold floats and nothing is quantized. */
    uint8_t bits;
    uint8_t offset; /* Kernels add this to a quantization level to make it unsigned. */
    /* The quantization level of each index, plus `offset`. With 8 bits the code is the level
     * itself. */
    uint8_t levels[64];
    /* The index of the level nearest to x, looked up at 2 x + 128. Boundaries between levels are
     * multiples of 0.5. */
    uint8_t nearest[256];
    float spread; /* The factor by which a rotated unit vector is scaled before it is quantized. */
    /* The variance that quantization adds to an estimated cosine, for orthogonal vectors. */
    float error;
    uint32_t power, rounds; /* The parameters of the rotation. */
    float *signs;           /* The rotation's random signs: rounds * width entries. */
};

/* A vector prepared for comparing with graph nodes: a query, or another node. */
struct node;
struct probe {
    const void *data; /* `width` quantized coordinates, as int8. */
    int32_t bias;     /* The term that codec.offset adds to each dot product with this probe. */
    float scale;
    float error;             /* Like codec.error, for the quantization of the query. */
    float norm;              /* The norm of the vector that was encoded. */
    float length;            /* The original vector's length (see node.length). */
    const struct node *node; /* NULL for a query, which uses the next two fields instead. */
    const float *floats;     /* The query's floats, in the form that floats_of() returns. */
    double shift;            /* For inner products: the query's dot product with the centre. */
};

void codec_init(struct codec *c, uint32_t dim, uint8_t bits, uint64_t seed,
                const struct kernels *kernels);
void codec_free(struct codec *c);
/* Quantizes `x` into code_out, and returns the code's scale. `scratch` must hold c->width floats.
 * `norm` is the vector's; 0 gives a scale of 0, and so cosines of 0. *error_out gets this code's
 * own variance (see codec.error). */
float codec_encode(const struct codec *c, const double *x, double norm, float *scratch,
                   uint8_t *code_out, float *error_out);
/* Prepares a query vector as a probe. `data` must hold c->width floats, and the probe points into
 * it. */
void codec_probe(const struct codec *c, const double *x, double norm, void *data,
                 struct probe *out);

#endif
