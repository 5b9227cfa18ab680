#include "engines/search/vector/blob.h"

#include <float.h>
#include <math.h>

#include "engines/search/vector/kernels.h"
#include "shard/base/assert.h"

/* This many numbers are converted to double at a time, so that they stay in the L1 cache. */
#define PIECE 64u

typedef float loose_float __attribute__((aligned(1), may_alias));

uint32_t blob_item_bytes(enum vector_type type)
{
    static const uint8_t bytes[] = {
        [VECTOR_FLOAT32] = 4,  [VECTOR_FLOAT64] = 8, [VECTOR_FLOAT16] = 2,
        [VECTOR_BFLOAT16] = 2, [VECTOR_INT8] = 1,    [VECTOR_UINT8] = 1,
    };
    return bytes[type];
}

static double from_bits(uint32_t bits)
{
    float f;
    memcpy(&f, &bits, sizeof f);
    return (double)f;
}

static double from_half(uint16_t half)
{
    uint32_t sign = (uint32_t)(half & 0x8000) << 16, rest = half & 0x7fffu;
    /* Infinity or NaN. */
    if (rest >= 0x7c00) return from_bits(sign | 0x7f800000u | rest << 13);
    /* The exponent biases of half and single precision differ by 112. Correcting that by a
     * multiplication also handles subnormal numbers. */
    return from_bits(sign | rest << 13) * 0x1p112;
}

/* Converts `count` numbers of a blob, which need not be aligned, to double. */
static void widen(enum vector_type type, const uint8_t *from, uint32_t count, double *out)
{
    uint16_t half;
    switch (type) {
    case VECTOR_FLOAT32:
        EACH_LANE (i, count, out[i] = (double)((const loose_float *)(const void *)from)[i])
            ;
        return;
    case VECTOR_FLOAT64:
        memcpy(out, from, sizeof *out * count);
        return;
    case VECTOR_FLOAT16:
    case VECTOR_BFLOAT16:
        for (uint32_t i = 0; i < count; i++) {
            memcpy(&half, from + 2 * i, 2);
            out[i] = type == VECTOR_FLOAT16 ? from_half(half) : from_bits((uint32_t)half << 16);
        }
        return;
    case VECTOR_INT8:
        for (uint32_t i = 0; i < count; i++)
            out[i] = (int8_t)from[i];
        return;
    case VECTOR_UINT8:
        for (uint32_t i = 0; i < count; i++)
            out[i] = from[i];
        return;
    }
}

/* Uses eight partial sums, so that no addition waits for the previous one. */
static double length_of(const double *x, uint32_t dim)
{
    double parts[8] = {0}, square = 0;
    size_t i = 0;
    for (; i + 8 <= dim; i += 8)
#pragma GCC unroll 8
        for (size_t k = 0; k < 8; k++)
            parts[k] += x[i + k] * x[i + k];
    for (; i < dim; i++)
        square += x[i] * x[i];
    for (size_t k = 0; k < 8; k++)
        square += parts[k];
    return sqrt(square);
}

enum rc blob_read(enum vector_type type, uint32_t dim, struct bytes blob, double *out,
                  double *norm_out)
{
    if (blob.len != (size_t)dim * blob_item_bytes(type)) return RC_INVALID;
    widen(type, blob.data, dim, out);
    double norm = length_of(out, dim);
    if (!(norm <= (double)FLT_MAX)) return RC_INVALID; /* This test also rejects NaN. */
    *norm_out = norm;
    return RC_OK;
}

double blob_prepare(enum vector_metric metric, uint32_t dim, double *x, double norm)
{
    if (metric != VECTOR_COSINE || norm == 0) return norm;
    double inverse = 1 / norm;
    EACH_LANE (i, dim, x[i] *= inverse)
        ;
    return 1;
}

double blob_subtract(uint32_t dim, double *x, const float *centre)
{
    EACH_LANE (i, dim, x[i] -= (double)centre[i])
        ;
    return length_of(x, dim);
}

static void add(const double *a, const double *b, uint32_t count, bool apart, struct sums *out)
{
    for (uint32_t i = 0; i < count; i++) {
        out->first += apart ? (a[i] - b[i]) * (a[i] - b[i]) : a[i] * b[i];
        out->square += b[i] * b[i];
    }
}

static void add_bytes(const struct kernels *kernels, const double *a, const int8_t *b, uint32_t dim,
                      bool apart, struct sums *out)
{
    for (uint32_t at = 0; at < dim; at += PIECE) {
        int8_t some[PIECE] = {0}; /* A loop of a fixed length becomes SIMD. */
        float floats[PIECE];
        struct sums s;
        uint32_t count = dim - at < PIECE ? dim - at : PIECE;
        memcpy(some, b + at, count);
        for (uint32_t i = 0; i < PIECE; i++)
            floats[i] = some[i];
        kernels->sums(a + at, floats, count, apart, &s);
        out->first += s.first;
        out->square += s.square;
    }
}

float blob_distance(const struct kernels *kernels, enum vector_metric metric, enum vector_type type,
                    uint32_t dim, const double *query, double norm, const uint8_t *blob)
{
    struct sums s = {0};
    bool apart = metric == VECTOR_L2;
    if (type == VECTOR_FLOAT32) {
        kernels->sums(query, (const void *)blob, dim, apart, &s);
    } else if (type == VECTOR_INT8) {
        add_bytes(kernels, query, (const int8_t *)blob, dim, apart, &s);
    } else {
        for (uint32_t at = 0; at < dim; at += PIECE) {
            double wide[PIECE];
            uint32_t count = dim - at < PIECE ? dim - at : PIECE;
            widen(type, blob + (size_t)at * blob_item_bytes(type), count, wide);
            add(query + at, wide, count, apart, &s);
        }
    }
    if (apart) return (float)s.first;
    if (metric == VECTOR_IP) return (float)(1 - s.first);
    double lengths = norm * sqrt(s.square);
    /* A zero vector has no direction, so it counts as orthogonal to all others. */
    double distance = lengths > 0 ? 1 - s.first / lengths : 1;
    /* Anything smaller is rounding error, and equal vectors must have the distance 0. */
    return distance < (dim + 8) * DBL_EPSILON ? 0.0f : (float)distance;
}

static uint32_t to_bits(double x)
{
    float f = (float)fmax(-(double)FLT_MAX, fmin(x, (double)FLT_MAX));
    uint32_t bits;
    memcpy(&bits, &f, sizeof bits);
    return bits;
}

/* Returns the bits of the value of that type that is nearest to x. */
static uint64_t narrow(enum vector_type type, double x)
{
    uint64_t bits;
    switch (type) {
    case VECTOR_FLOAT32:
        return to_bits(x);
    case VECTOR_FLOAT16: /* This is the reverse of from_half(). */
        return (x < 0 ? 0x8000u : 0) | (to_bits(fmin(fabs(x), 65504) * 0x1p-112) + 0x1000) >> 13;
    case VECTOR_BFLOAT16:
        return (to_bits(x) + 0x8000) >> 16;
    case VECTOR_INT8:
        return (uint64_t)lrint(fmax(INT8_MIN, fmin(x, INT8_MAX)));
    case VECTOR_UINT8:
        return (uint64_t)lrint(fmax(0, fmin(x, UINT8_MAX)));
    case VECTOR_FLOAT64:
        break;
    }
    memcpy(&bits, &x, sizeof bits);
    return bits;
}

void blob_write(enum vector_type type, uint32_t dim, const double *x, uint8_t *out)
{
    size_t size = blob_item_bytes(type);
    for (uint32_t i = 0; i < dim; i++) {
        uint64_t bits = narrow(type, x[i]);
        memcpy(out + i * size, &bits, size);
    }
}
