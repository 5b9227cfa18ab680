/* engines/search/vector/kernels_neon.c: kernels for 64-bit ARM. Quantization levels are looked up
 * as signed bytes, so dot products need no bias correction. */
#if defined(__aarch64__)

#include "engines/search/vector/kernels.h"

#include <arm_neon.h>

/* Unpacks the levels of 16 coordinates: the `part`-th quarter of a group. */
HOT_INLINE int8x16_t levels(const uint8_t *group, uint32_t bits, uint32_t part, int8x16_t table)
{
    uint8x16_t index = vdupq_n_u8(0);
    if (bits == 8)
        return vreinterpretq_s8_u8(veorq_u8(vld1q_u8(group + 16 * part), vdupq_n_u8(128)));
    if ((bits & 4) != 0) {
        uint8x16_t four = vld1q_u8(group + 16 * (part % 2));
        index = part < 2 ? vandq_u8(four, vdupq_n_u8(15)) : vshrq_n_u8(four, 4);
        group += 32;
    }
    if ((bits & 2) != 0) {
        uint8x16_t two = vshlq_u8(vld1q_u8(group), vdupq_n_s8((int8_t)(-2 * (int32_t)part)));
        index = vorrq_u8(vshlq_n_u8(index, 2), vandq_u8(two, vdupq_n_u8(3)));
        group += 16;
    }
    if ((bits & 1) != 0) {
        int8_t first = (int8_t)(-2 * (int32_t)part);
        int8x16_t shifts = vcombine_s8(vdup_n_s8(first), vdup_n_s8((int8_t)(first - 1)));
        uint8x16_t one = vshlq_u8(vcombine_u8(vld1_u8(group), vld1_u8(group)), shifts);
        index = vorrq_u8(vshlq_n_u8(index, 1), vandq_u8(one, vdupq_n_u8(1)));
    }
    /* With 5 or 6 bits the levels are evenly spaced (codec.c), so no table is needed. */
    if (bits == 5) return vsubq_s8(vreinterpretq_s8_u8(vshlq_n_u8(index, 2)), vdupq_n_s8(62));
    if (bits == 6) return vsubq_s8(vreinterpretq_s8_u8(vshlq_n_u8(index, 1)), vdupq_n_s8(63));
    return vqtbl1q_s8(table, index);
}

HOT_INLINE int8x16_t levels_table(const struct codec *c)
{
    return vreinterpretq_s8_u8(vsubq_u8(vld1q_u8(c->levels), vdupq_n_u8(c->offset)));
}

HOT_INLINE void cosines(const struct codec *c, const struct probe *p,
                        const struct node *const *nodes, uint32_t count, float *out, uint32_t bits)
{
    int8x16_t table = levels_table(c);
    for (uint32_t i = 0; i < count && i < PREFETCH_AHEAD; i++)
        prefetch_node(nodes[i], c->bytes);
    for (uint32_t i = 0; i < count; i++) {
        const int8_t *steps = p->data;
        const uint8_t *group = nodes[i]->code;
        int32x4_t sums = vdupq_n_s32(0);
        if (i + PREFETCH_AHEAD < count) prefetch_node(nodes[i + PREFETCH_AHEAD], c->bytes);
        for (uint32_t g = 0; g < c->groups; g++, group += 8 * (size_t)bits)
            for (uint32_t part = 0; part < 4; part++, steps += 16) {
                int8x16_t a = levels(group, bits, part, table), b = vld1q_s8(steps);
                int16x8_t two = vmull_s8(vget_low_s8(a), vget_low_s8(b));
                sums = vpadalq_s16(sums, vmlal_s8(two, vget_high_s8(a), vget_high_s8(b)));
            }
        out[i] = p->scale * nodes[i]->scale * (float)vaddvq_s32(sums);
    }
}

HOT_INLINE int32_t unpack_bits(const struct codec *c, const uint8_t *code, int8_t *out,
                               uint32_t bits)
{
    int8x16_t table = levels_table(c);
    int32_t sum = 0;
    for (uint32_t g = 0; g < c->groups; g++, code += 8 * (size_t)bits)
        for (uint32_t part = 0; part < 4; part++, out += 16) {
            int8x16_t some = levels(code, bits, part, table);
            sum += vaddlvq_s8(some);
            vst1q_s8(out, some);
        }
    return sum;
}

#define X(bits)                                                                                    \
    static void cosines_##bits(const struct codec *c, const struct probe *p,                       \
                               const struct node *const *nodes, uint32_t count, float *out)        \
    {                                                                                              \
        cosines(c, p, nodes, count, out, bits);                                                    \
    }
/* clang-format off */
X(1) X(2) X(3) X(4) X(5) X(6) X(8)
/* clang-format on */
#undef X

    static int32_t unpack(const struct codec *c, const uint8_t *code, int8_t *out)
{
    switch (c->bits) {
#define X(bits)                                                                                    \
    case bits:                                                                                     \
        return unpack_bits(c, code, out, bits);
        /* clang-format off */
        X(1) X(2) X(3) X(4) X(5) X(6)
        /* clang-format on */
#undef X
            default : return unpack_bits(c, code, out, 8);
    }
}

const struct kernels kernels_neon = {
    .name = "neon",
    .floats = plain_floats,
    .cosines = {NULL, cosines_1, cosines_2, cosines_3, cosines_4, cosines_5, cosines_6, NULL,
                cosines_8},
    .unpack = unpack,
    .rotate = plain_rotate,
    .sums = plain_sums,
};

#endif
