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

struct vset_shape {     /* The first VADD fixes the shape. Effects hold the struct as it is. */
    uint32_t dim;       /* It is 0 until the shape is set. */
    uint32_t input_dim; /* The dimension before REDUCE, or 0 if there is no projection. */
    uint32_t ef;
    uint16_t m;
    uint16_t quant; /* An enum quantization. */
};

struct embedding {
    const void *data; /* It has embedding_bytes(), aligned to 8. */
    float norm;       /* The length that the vector had. */
    float range;      /* For QUANT_INT8: the value that 127 stands for. */
    float square;     /* Its embedding_dot() with itself. */
};

uint32_t embedding_bytes(const struct vset_shape *shape);
/* Takes shape->dim numbers, or shape->input_dim that are projected. Returns false if they are not
 * finite, or their length exceeds a float. */
MUST_CHECK bool embedding_make(const struct vset_shape *shape, const float *numbers, bool project,
                               struct arena *arena, struct embedding *out);
/* Returns true if embedding_make() could have made these bytes. They need not be aligned. */
bool embedding_is_valid(const struct vset_shape *shape, const struct embedding *e);
/* Number i of the vector, as far as quantization has kept it. */
float embedding_at(const struct vset_shape *shape, const struct embedding *e, uint32_t i);
float embedding_dot(const struct vset_shape *shape, const void *a, const void *b);
/* Returns 1 - cosine, from 0 to 2. */
float embedding_distance(const struct vset_shape *shape, const struct embedding *a,
                         const struct embedding *b);

#endif
