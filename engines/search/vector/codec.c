#include "engines/search/vector/codec.h"

#include <math.h>
#include <pthread.h>
#include <string.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/kernels.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"

/* ---- codebooks */

/* Lloyd-Max quantization levels, which minimize the mean squared error for a normal variable. Only
 * the positive half is listed. */
static const float lloyd[5][8] = {
    [1] = {0.7979f},
    [2] = {0.4528f, 1.5104f},
    [3] = {0.2451f, 0.7560f, 1.3439f, 2.1519f},
    [4] = {0.1284f, 0.3880f, 0.6568f, 0.9423f, 1.2562f, 1.6180f, 2.0690f, 2.7326f},
};
/* Above 4 bits, the quantization levels are evenly spaced and need no table. `step` is the best
 * spacing. */
static const struct {
    float step;
    uint8_t units; /* The spacing in the codebook's integer units. */
} even[9] = {[5] = {0.1881f, 4}, [6] = {0.1041f, 2}, [8] = {0.0308f, 1}};
static const float errors[9] = {0,        0.3634f,  0.1175f,  0.03455f, 0.00950f,
                                0.00349f, 0.00104f, 0.00030f, 0.00009f};

static void make_levels(struct codec *c)
{
    uint32_t count = 1u << c->bits, half = count / 2;
    float sigma; /* The standard deviation, in the codebook's integer units. */
    c->offset = c->bits == 8 ? 128 : 64;
    if (c->bits <= 4) {
        sigma = 63.0f / lloyd[c->bits][half - 1];
        for (uint32_t i = 0; i < half; i++) {
            uint8_t level = (uint8_t)(lloyd[c->bits][i] * sigma + 0.5f);
            c->levels[half + i] = (uint8_t)(c->offset + level);
            c->levels[half - 1 - i] = (uint8_t)(c->offset - level);
        }
    } else {
        uint32_t units = even[c->bits].units;
        sigma = (float)units / even[c->bits].step;
        for (uint32_t i = 0; c->bits < 8 && i < count; i++)
            c->levels[i] = (uint8_t)(c->offset + units * i - units * (count - 1) / 2);
    }
    for (uint32_t i = 0; c->bits < 8 && i < 256; i++) {
        uint32_t index = 0; /* The levels ascend, so take the next one as long as it is nearer. */
        float x = ((float)i - 127.5f) / 2 + (float)c->offset;
        while (index + 1 < count && 2 * x > (float)(c->levels[index] + c->levels[index + 1]))
            index++;
        c->nearest[i] = (uint8_t)index;
    }
    c->spread = sigma * sqrtf((float)c->width);
    c->error = errors[c->bits] / ((1 - errors[c->bits]) * (float)(c->width - 1));
}

/* ---- The random rotation: rounds of random sign flips and a fast Walsh–Hadamard transform. The
 * transform needs a power of two. For other widths, the rounds alternate between the first and the
 * last part of the vector, and mix the halves. */

static void make_signs(struct codec *c, uint64_t seed)
{
    struct rng r;
    rng_seed(&r, seed);
    c->signs = mem_alloc(MEM_ENGINE, sizeof *c->signs * c->rounds * c->width);
    float inner = 1 / sqrtf((float)c->power), mixed = c->rounds == 4 ? sqrtf(0.5f) : 1;
    for (uint32_t round = 0; round < c->rounds; round++) {
        uint32_t from = round % 2 == 0 ? 0 : c->width - c->power;
        uint64_t bits = 0;
        for (uint32_t i = 0; i < c->width; i++) {
            if (i % 64 == 0) bits = rng_next(&r);
            float size = (i - from < c->power ? inner : 1) * mixed;
            c->signs[round * c->width + i] = (bits >> i % 64 & 1) != 0 ? size : -size;
        }
    }
}

/* Equal rotations are shared. A shard that replaces its index starts a new graph for each field, while
 * the other shards keep the old one. */
static struct rotation {
    struct rotation *next;
    uint64_t seed;
    uint32_t width, users;
    float *signs;
} *rotations;
static pthread_mutex_t rotations_lock = PTHREAD_MUTEX_INITIALIZER;

static void take_signs(struct codec *c, uint64_t seed)
{
    for (c->power = CODEC_GROUP; c->power * 2 <= c->width;)
        c->power *= 2;
    c->rounds = c->power == c->width ? 2 : 4;
    pthread_mutex_lock(&rotations_lock);
    struct rotation *r = rotations;
    while (r != NULL && (r->seed != seed || r->width != c->width))
        r = r->next;
    if (r == NULL) {
        make_signs(c, seed);
        r = mem_alloc(MEM_ENGINE, sizeof *r);
        *r = (struct rotation){
            .next = rotations, .seed = seed, .width = c->width, .signs = c->signs};
        rotations = r;
    }
    r->users++;
    c->signs = r->signs;
    pthread_mutex_unlock(&rotations_lock);
}

static void release_signs(const struct codec *c)
{
    struct rotation **link = &rotations;
    pthread_mutex_lock(&rotations_lock);
    while ((*link)->signs != c->signs)
        link = &(*link)->next;
    struct rotation *r = *link;
    if (--r->users == 0) {
        *link = r->next;
        mem_free(MEM_ENGINE, r->signs, sizeof *r->signs * c->rounds * c->width);
        mem_free(MEM_ENGINE, r, sizeof *r);
    }
    pthread_mutex_unlock(&rotations_lock);
}

/* ---- codes */

/* Writes the rotated unit vector into c->width floats. */
static void turn(const struct codec *c, const double *x, double norm, float *out)
{
    double inverse = norm > 0 ? 1 / norm : 0;
    const uint32_t dim = c->dim;
    EACH_LANE (i, dim, out[i] = (float)(x[i] * inverse))
        ;
    memset(out + c->dim, 0, sizeof *out * (c->width - c->dim));
    c->kernels->rotate(c, out);
}

/* Finds the nearest quantization level, and its index, for each coordinate of a group. */
static void choose_levels(const struct codec *c, const float *restrict y, uint8_t *restrict index,
                          int32_t *restrict levels)
{
    const bool is_own = c->bits == 8;
    const float times = is_own ? c->spread : 2 * c->spread, zero = is_own ? 128.5f : 128;
    const int32_t least = is_own, offset = c->offset;
    for (uint32_t i = 0; i < CODEC_GROUP; i++) {
        int32_t at = (int32_t)(y[i] * times + zero);
        at = at < least ? least : at;
        levels[i] = at > 255 ? 255 : at;
    }
    for (uint32_t i = 0; i < CODEC_GROUP; i++) {
        index[i] = is_own ? (uint8_t)levels[i] : c->nearest[levels[i]];
        levels[i] = (is_own ? index[i] : c->levels[index[i]]) - offset;
    }
}

/* For one group of coordinates, adds the dot product of `y` and `numbers` to *product, and the
 * squares of `numbers` to *square. */
static void add_group(const float *y, const int32_t *numbers, double *product, int32_t *square)
{
    float parts[8] = {0};
    int32_t squares = 0;
    for (uint32_t i = 0; i < CODEC_GROUP; i += 8)
        for (uint32_t k = 0; k < 8; k++)
            parts[k] += y[i + k] * (float)numbers[i + k];
    for (uint32_t i = 0; i < CODEC_GROUP; i++)
        squares += numbers[i] * numbers[i];
    *square += squares;
    *product += (double)((parts[0] + parts[4]) + (parts[1] + parts[5])) +
                (double)((parts[2] + parts[6]) + (parts[3] + parts[7]));
}

static void pack(uint32_t bits, const uint8_t index[CODEC_GROUP], uint8_t *out)
{
    if (bits == 8) {
        memcpy(out, index, CODEC_GROUP);
        return;
    }
    if (bits == 4) { /* A fast path for the usual 4 bits. */
        EACH_LANE (i, CODEC_GROUP / 2,
                   out[i] = (uint8_t)(index[i] | index[i + CODEC_GROUP / 2] << 4))
            ;
        return;
    }
    memset(out, 0, 8 * (size_t)bits);
    for (uint32_t plane = 4, left = bits; left > 0; plane /= 2) {
        if ((bits & plane) == 0) continue;
        left -= plane;
        const uint8_t *next = index;
        for (uint32_t part = 0; part < 8 / plane; part++)
            for (uint32_t i = 0; i < 8 * plane; i++) {
                uint32_t bits_of = (uint32_t)*next++ >> left & ((1u << plane) - 1);
                out[i] |= (uint8_t)(bits_of << (plane * part));
            }
        out += 8 * (size_t)plane;
    }
}

/* Returns the variance of a cosine that is estimated from a code. `square` is the code's squared
 * length, and `product` its dot product with the original unit vector. The code's component
 * orthogonal to that vector is assumed to point in a random direction. */
static float error_of(const struct codec *c, double product, double square)
{
    double beside = product > 0 ? square / (product * product) - 1 : 0;
    return beside > 0 ? (float)(beside / (c->width - 1)) : 0;
}

float codec_encode(const struct codec *c, const double *x, double norm, float *scratch,
                   uint8_t *code_out, float *error_out)
{
    assert(c->bits > 0);
    turn(c, x, norm, scratch);
    double product = 0;
    int32_t square = 0;
    for (uint32_t group = 0; group < c->groups; group++) {
        uint8_t index[CODEC_GROUP];
        const float *y = scratch + (size_t)group * CODEC_GROUP;
        int32_t levels[CODEC_GROUP];
        choose_levels(c, y, index, levels);
        add_group(y, levels, &product, &square);
        pack(c->bits, index, code_out + (size_t)group * 8 * c->bits);
    }
    *error_out = error_of(c, product, square);
    return norm > 0 && product > 0 ? (float)(1 / product) : 0;
}

/* Returns the largest absolute value. Non-negative floats can be compared as integers. */
static float largest_of(const float *x, uint32_t count)
{
    int32_t most = 0, bits[CODEC_GROUP];
    float largest;
    for (uint32_t at = 0; at < count; at += CODEC_GROUP) {
        memcpy(bits, x + at, sizeof bits);
        for (uint32_t i = 0; i < CODEC_GROUP; i++)
            most = (bits[i] & INT32_MAX) > most ? bits[i] & INT32_MAX : most;
    }
    memcpy(&largest, &most, sizeof largest);
    return largest;
}

void codec_probe(const struct codec *c, const double *x, double norm, void *data, struct probe *out)
{
    assert(c->bits > 0);
    float *turned = data;
    turn(c, x, norm, turned);
    float most = largest_of(turned, c->width), times = most > 0 ? PROBE_MAX / most : 0;
    int8_t *to = data; /* In place: the int8 output never overtakes the floats still to be read. */
    int32_t sum = 0, square = 0;
    double product = 0;
    for (const float *y = turned; y < turned + c->width; y += CODEC_GROUP, to += CODEC_GROUP) {
        int32_t steps[CODEC_GROUP];
        for (uint32_t i = 0; i < CODEC_GROUP; i++)
            sum += steps[i] = (int32_t)(y[i] * times + 64.5f) - 64;
        add_group(y, steps, &product, &square);
        for (uint32_t i = 0; i < CODEC_GROUP; i++)
            to[i] = (int8_t)steps[i];
    }
    *out = (struct probe){.data = data,
                          .bias = sum * c->offset,
                          .scale = product > 0 ? (float)(1 / product) : 0,
                          .error = error_of(c, product, square),
                          .norm = (float)norm};
}

void codec_init(struct codec *c, uint32_t dim, uint8_t bits, uint64_t seed,
                const struct kernels *kernels)
{
    assert(dim > 0);
    assert(bits <= 8);
    uint32_t groups = (dim + CODEC_GROUP - 1) / CODEC_GROUP;
    *c = (struct codec){
        .dim = dim, .bits = bits == 7 ? 8 : bits, .groups = groups, .kernels = kernels};
    c->width = bits == 0 ? (dim + 7) & ~7u : groups * CODEC_GROUP;
    c->bytes = bits == 0 ? c->width * (uint32_t)sizeof(float) : groups * 8 * c->bits;
    if (bits == 0) return;
    make_levels(c);
    take_signs(c, seed);
}

void codec_free(struct codec *c)
{
    if (c->signs != NULL) release_signs(c);
}
