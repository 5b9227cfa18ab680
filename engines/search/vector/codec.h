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
#define PROBE_MAX 63 /* steps of a probe are in ± this: sums of 16 bits then hold what they must */

struct kernels;
struct codec {
    const struct kernels *kernels;
    uint32_t dim;
    uint32_t width; /* dim in whole groups */
    uint32_t groups;
    uint32_t bytes;     /* of a code */
    uint8_t bits;       /* 1 … 6 or 8; 0: a node holds floats, and nothing is encoded */
    uint8_t offset;     /* what kernels add to a level, to have it unsigned */
    uint8_t levels[64]; /* of each index, offset added; of 8 bits the code is that itself */
    uint8_t nearest
        [256]; /* index of the level nearest to x, by 2 x + 128: between levels lies a half or a whole */
    float spread; /* levels are a turned unit vector times this */
    float error;  /* variance of an estimated cosine, at right angles: by the code alone */
    uint32_t power, rounds; /* of the rotation */
    float *signs;           /* rounds * width */
};

/* What nodes are compared with: a query, or another node. */
struct node;
struct probe {
    const void *data; /* width steps (int8) */
    int32_t bias;     /* what the offset adds to products with it */
    float scale;
    float error;             /* as codec.error, for the rounding of a query to steps */
    float norm;              /* of the vector that was encoded */
    float length;            /* as node.length */
    const struct node *node; /* NULL for a query, which has the next two */
    const float *floats;     /* as floats_of() */
    double shift;            /* inner products: its product with the centre */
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
