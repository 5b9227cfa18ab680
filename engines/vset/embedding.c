#include "engines/vset/embedding.h"

#include <float.h>
#include <math.h>

#define LANES 16u /* Loops of this fixed length become SIMD. */

uint32_t embedding_bytes(const struct vset_shape *shape)
{
    if (shape->quant == QUANT_BIN) return (shape->dim + 63) / 64 * 8;
    return shape->quant == QUANT_F32 ? shape->dim * 4 : shape->dim;
}

/* Projects a vector for REDUCE. As in Redis, the matrix is the first rows of a Hadamard matrix.
 * Those rows repeat with period `width`, so the input is first folded to that length. */
static const float *project_numbers(const struct vset_shape *shape, const float *in,
                                    struct arena *arena)
{
    uint32_t width = 1;
    while (width < shape->dim)
        width *= 2;
    float *out = memset(arena_alloc(arena, width * sizeof *out), 0, width * sizeof *out);
    float scale = 1 / sqrtf((float)shape->input_dim);
    for (uint32_t i = 0; i < shape->input_dim; i++)
        out[i & (width - 1)] += in[i] * scale;
    for (uint32_t half = 1; half < width; half *= 2)
        for (uint32_t i = 0; i < width; i++) {
            if (i & half) continue;
            float a = out[i], b = out[i + half];
            out[i] = a + b;
            out[i + half] = a - b;
        }
    return out;
}

bool embedding_make(const struct vset_shape *shape, const float *numbers, bool project,
                    struct arena *arena, struct embedding *out)
{
    const float *x = project ? project_numbers(shape, numbers, arena) : numbers;
    double square = 0;
    float largest = 0;
    for (uint32_t i = 0; i < shape->dim; i++) {
        square += (double)x[i] * (double)x[i];
        largest = fabsf(x[i]) > largest ? fabsf(x[i]) : largest;
    }
    if (!(sqrt(square) <= (double)FLT_MAX)) return false;
    void *data = memset(arena_alloc(arena, embedding_bytes(shape)), 0, embedding_bytes(shape));
    float norm = largest > 0 ? (float)sqrt(square) : 1;
    for (uint32_t i = 0; i < shape->dim && largest > 0; i++) {
        if (shape->quant == QUANT_F32)
            ((float *)data)[i] = x[i] / norm;
        else if (shape->quant == QUANT_INT8)
            ((int8_t *)data)[i] = (int8_t)(x[i] / largest * 127 + copysignf(0.5f, x[i]));
        else
            ((uint8_t *)data)[i / 8] |= (uint8_t)((x[i] > 0) << i % 8);
    }
    *out = (struct embedding){.data = data,
                              .norm = norm,
                              .range = largest / norm,
                              .square = embedding_dot(shape, data, data)};
    return true;
}

bool embedding_is_valid(const struct vset_shape *shape, const struct embedding *e)
{
    for (uint32_t i = 0; shape->quant == QUANT_F32 && i < shape->dim; i++) {
        float number;
        memcpy(&number, (const uint8_t *)e->data + i * sizeof number, sizeof number);
        if (!(fabsf(number) <= 1)) return false;
    }
    return isfinite(e->norm) && e->norm > 0 && e->range >= 0 && e->range <= 1;
}

float embedding_at(const struct vset_shape *shape, const struct embedding *e, uint32_t i)
{
    if (shape->quant == QUANT_F32) return ((const float *)e->data)[i] * e->norm;
    if (shape->quant == QUANT_INT8)
        return (float)((const int8_t *)e->data)[i] * e->range / 127 * e->norm;
    return ((const uint8_t *)e->data)[i / 8] >> i % 8 & 1 ? 1.0f : -1.0f;
}

static float dot_f32(const float *a, const float *b, size_t dim)
{
    float sums[LANES] = {0}, sum = 0;
    size_t i = 0;
    for (; i + LANES <= dim; i += LANES)
        for (size_t lane = 0; lane < LANES; lane++)
            sums[lane] += a[i + lane] * b[i + lane];
    for (; i < dim; i++)
        sum += a[i] * b[i];
    for (size_t lane = 0; lane < LANES; lane++)
        sum += sums[lane];
    return sum;
}

static float dot_int8(const int8_t *a, const int8_t *b, size_t dim)
{
    int32_t sum = 0;
    size_t whole = dim / LANES * LANES;
    for (size_t i = 0; i < whole; i++)
        sum += a[i] * b[i];
    for (size_t i = whole; i < dim; i++)
        sum += a[i] * b[i];
    return (float)sum;
}

static float dot_bin(const uint64_t *a, const uint64_t *b, uint32_t dim)
{
    int32_t differing = 0;
    for (uint32_t i = 0; i < (dim + 63) / 64; i++)
        differing += __builtin_popcountll(a[i] ^ b[i]);
    return (float)((int32_t)dim - 2 * differing);
}

float embedding_dot(const struct vset_shape *shape, const void *a, const void *b)
{
    if (shape->quant == QUANT_F32) return dot_f32(a, b, shape->dim);
    return shape->quant == QUANT_INT8 ? dot_int8(a, b, shape->dim) : dot_bin(a, b, shape->dim);
}

/* Returns 1 - cosine of two unit vectors, as half their squared distance. A float cosine near 1 is
 * too imprecise to distinguish near-duplicates. */
static float half_square_apart(const float *a, const float *b, uint32_t dim)
{
    float sum = 0;
    for (uint32_t i = 0; i < dim; i++)
        sum += (a[i] - b[i]) * (a[i] - b[i]);
    return sum / 2;
}

float embedding_distance(const struct vset_shape *shape, const struct embedding *a,
                         const struct embedding *b)
{
    double lengths = sqrt((double)a->square * (double)b->square);
    if (!(lengths > 0)) return 1;
    float cosine = (float)((double)embedding_dot(shape, a->data, b->data) / lengths);
    if (shape->quant == QUANT_F32 && cosine > 0.999f)
        return half_square_apart(a->data, b->data, shape->dim);
    return cosine > 1 ? 0 : cosine < -1 ? 2 : 1 - cosine;
}
