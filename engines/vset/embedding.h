/* engines/vset/embedding.h: one vector as a set stores it, which is as VEMB RAW shows it: scaled to length 1, then quantized. */
#ifndef MOON_VSET_EMBEDDING_H
#define MOON_VSET_EMBEDDING_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"

#define VSET_DIM_MAX 65536u
#define VSET_M_MIN 4
#define VSET_M_MAX 4096
#define VSET_EF_MAX 1000000

enum quantization { QUANT_F32, QUANT_INT8, QUANT_BIN };

/* A set's dimension and quantization, fixed by its first VADD. Effects contain this struct
 * verbatim. */
struct vset_shape {
    uint32_t dim;       /* 0 until the first VADD sets the shape. */
    uint32_t input_dim; /* The dimension before REDUCE, or 0 if there is no projection. */
    uint32_t ef;
    uint16_t m;
    uint16_t quant; /* An enum quantization. */
};

struct embedding {
    const void *data; /* embedding_bytes() long, and aligned to 8 bytes. */
    float norm;       /* The vector's length before it was normalized. */
    float range;      /* For QUANT_INT8: the value that 127 represents. */
    float square;     /* The vector's embedding_dot() with itself. */
};

uint32_t embedding_bytes(const struct vset_shape *shape);
/* Normalizes and quantizes a vector of shape->dim numbers, or with `project`, of shape->input_dim
 * numbers. Returns false if a number is not finite or the vector's length overflows a float. */
MUST_CHECK bool embedding_make(const struct vset_shape *shape, const float *numbers, bool project,
                               struct arena *arena, struct embedding *out);
/* Returns true if embedding_make() could have made these bytes. They need not be aligned. */
bool embedding_is_valid(const struct vset_shape *shape, const struct embedding *e);
/* Returns component i of the vector, with the precision that quantization has left. */
float embedding_at(const struct vset_shape *shape, const struct embedding *e, uint32_t i);
float embedding_dot(const struct vset_shape *shape, const void *a, const void *b);
/* Returns 1 - cosine, from 0 to 2. */
float embedding_distance(const struct vset_shape *shape, const struct embedding *a,
                         const struct embedding *b);

#endif
