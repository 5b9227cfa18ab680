#include "engines/search/vector/kernels.h"
#include "engines/search/vector/wide.h"
#if defined(__x86_64__)
#include "engines/search/vector/kernels_x86.h"
#endif

#include <string.h>

static int32_t unpack(const struct codec *c, const uint8_t *code, int8_t *out)
{
    int32_t sum = 0;
    for (uint32_t group = 0; group < c->groups; group++, code += 8 * (size_t)c->bits) {
        uint8_t index[CODEC_GROUP] = {0};
        const uint8_t *from = code;
        for (uint32_t plane = 8, left = c->bits; left > 0; plane /= 2) {
            if ((c->bits & plane) == 0) continue;
            left -= plane;
            for (uint32_t i = 0; i < CODEC_GROUP; i++) {
                uint32_t part = (uint32_t)from[i % (8 * plane)] >> (plane * (i / (8 * plane)));
                index[i] |= (uint8_t)((part & ((1u << plane) - 1)) << left);
            }
            from += 8 * (size_t)plane;
        }
        for (uint32_t i = 0; i < CODEC_GROUP; i++) {
            int32_t level = (c->bits == 8 ? index[i] : c->levels[index[i]]) - c->offset;
            *out++ = (int8_t)level;
            sum += level;
        }
    }
    return sum;
}

static void cosines_codes(const struct codec *c, const struct probe *p,
                          const struct node *const *nodes, uint32_t count, float *out)
{
    int8_t steps[CODEC_GROUP];
    struct codec one = *c; /* A copy of the codec, set to unpack one group at a time. */
    one.groups = 1;
    for (uint32_t i = 0; i < count; i++) {
        const int8_t *probe = p->data;
        const uint8_t *code = nodes[i]->code;
        int32_t product = 0;
        for (uint32_t group = 0; group < c->groups; group++, code += 8 * (size_t)c->bits) {
            (void)unpack(&one, code, steps);
            for (uint32_t at = 0; at < CODEC_GROUP; at++)
                product += steps[at] * *probe++;
        }
        out[i] = p->scale * nodes[i]->scale * (float)product;
    }
}

float plain_floats(const float *a, const float *b, uint32_t count, bool apart)
{
    return apart ? wide_floats(a, b, count, true) : wide_floats(a, b, count, false);
}

void plain_rotate(const struct codec *c, float *x)
{
    wide_rotate(c, x);
}

void plain_sums(const double *a, const float *b, uint32_t count, bool apart, struct sums *out)
{
    apart ? wide_sums(a, b, count, true, out) : wide_sums(a, b, count, false, out);
}

const struct kernels kernels_plain = {
    .name = "plain",
    .floats = plain_floats,
    .cosines = {NULL, cosines_codes, cosines_codes, cosines_codes, cosines_codes, cosines_codes,
                cosines_codes, NULL, cosines_codes},
    .unpack = unpack,
    .rotate = plain_rotate,
    .sums = plain_sums,
};

uint32_t kernels_usable(const struct kernels *out[KERNELS_MAX])
{
    uint32_t count = 0;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512vnni") && __builtin_cpu_supports("avx512bw") &&
        __builtin_cpu_supports("avx512vl"))
        out[count++] = &kernels_avx512;
    if (__builtin_cpu_supports("avx2")) out[count++] = &kernels_avx2;
#endif
#if defined(__aarch64__)
    out[count++] = &kernels_neon;
#endif
    out[count++] = &kernels_plain;
    return count;
}
