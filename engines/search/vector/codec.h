/* engines/search/vector/codec.h: vectors as codes of some bits a number (TurboQuant): turned by a random rotation, every
 * coordinate of a unit vector is close to normal, so one small codebook serves all coordinates of all vectors.
 *
 * Codebooks are integers, so that products of codes are the same on every processor. A code stores beside itself
 * `scale`, by which such a product becomes a cosine: exact for the vector itself.
 *
 * Layout: groups of 64 coordinates, 8 bytes per bit. A group is planes of 4, 2 and 1 bits, the widest first, that make up
 * the index of a level; 8 bits are one plane. In a plane of w bits, coordinate c is in byte c % 8w, from bit w * (c / 8w). */
#ifndef MOON_SEARCH_VECTOR_CODEC_H
#define MOON_SEARCH_VECTOR_CODEC_H

#include <stdint.h>

#define CODEC_GROUP 64u
#define PROBE_MAX 63 /* A probe's steps are within ± this, so that sums fit 16 bits. */

struct kernels;
struct codec {
    const struct kernels *kernels;
    uint32_t dim;
    uint32_t width; /* The dimension, rounded up to whole groups. */
    uint32_t groups;
    uint32_t bytes; /* The size of a code. */
    uint8_t bits;   /* From 1 to 6, or 8. With 0 a node holds floats, and nothing is encoded. */
    uint8_t offset; /* Kernels add this to a level to make it unsigned. */
    /* The level of each index, with the offset. With 8 bits the code is the level itself. */
    uint8_t levels[64];
    /* The index of the level nearest to x, by 2 x + 128. The boundaries between levels are halves
     * or wholes. */
    uint8_t nearest[256];
    float spread; /* Levels are a rotated unit vector times this. */
    /* The variance that the code alone adds to an estimated cosine, at right angles. */
    float error;
    uint32_t power, rounds; /* The parameters of the rotation. */
    float *signs;           /* It has rounds * width entries. */
};

/* What nodes are compared with: a query, or another node. */
struct node;
struct probe {
    const void *data; /* It has `width` steps, as int8. */
    int32_t bias;     /* What the offset adds to products with the probe. */
    float scale;
    float error;             /* Like codec.error, for the rounding of a query to steps. */
    float norm;              /* The norm of the vector that was encoded. */
    float length;            /* It is as in node.length. */
    const struct node *node; /* It is NULL for a query, which has the next two fields. */
    const float *floats;     /* They are as floats_of() gives them. */
    double shift;            /* For inner products: its product with the centre. */
};

void codec_init(struct codec *c, uint32_t dim, uint8_t bits, uint64_t seed,
                const struct kernels *kernels);
void codec_free(struct codec *c);
/* Returns the scale. `scratch` has c->width floats. `norm` is the vector's; 0 makes a scale of 0, thus cosines of 0.
 * *error_out is this code's own codec.error. */
float codec_encode(const struct codec *c, const double *x, double norm, float *scratch,
                   uint8_t *code_out, float *error_out);
/* `data` has room for c->width floats; the probe refers to it. */
void codec_probe(const struct codec *c, const double *x, double norm, void *data,
                 struct probe *out);

#endif
