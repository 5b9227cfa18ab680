/* engines/search/vector/kernels_x86.c: kernels for AVX2, and for AVX-512 with VNNI. Quantization
 * levels are looked up as unsigned bytes that include the offset, because the multiply instruction
 * needs one unsigned operand. The probe's bias is subtracted at the end. PROBE_MAX keeps the 16-bit
 * sums from overflowing. */
#if defined(__x86_64__)

#include "engines/search/vector/kernels_x86.h"

#include <immintrin.h>

#include "engines/search/vector/wide.h"

#define AVX2 __attribute__((target("avx2")))
#define AVX2_INLINE static inline __attribute__((always_inline, target("avx2")))

/* Unpacks the levels of 32 coordinates: the first or second half of a group. */
AVX2_INLINE __m256i levels(const uint8_t *group, uint32_t bits, uint32_t half, __m256i table)
{
    __m256i index = _mm256_setzero_si256();
    if (bits == 8) return _mm256_loadu_si256((const void *)(group + 32 * half));
    if ((bits & 4) != 0) {
        __m256i four = _mm256_loadu_si256((const void *)group);
        if (half == 1) four = _mm256_srli_epi16(four, 4);
        index = _mm256_and_si256(four, _mm256_set1_epi8(15));
        group += 32;
    }
    if ((bits & 2) != 0) {
        __m256i two = _mm256_broadcastsi128_si256(_mm_loadu_si128((const void *)group));
        int low = (int)half * 4, high = low + 2;
        two = _mm256_srlv_epi32(two, _mm256_setr_epi32(low, low, low, low, high, high, high, high));
        two = _mm256_and_si256(two, _mm256_set1_epi8(3));
        index = _mm256_or_si256(_mm256_slli_epi16(index, 2), two);
        group += 16;
    }
    if ((bits & 1) != 0) {
        __m256i one = _mm256_broadcastq_epi64(_mm_loadl_epi64((const void *)group));
        int from = (int)half * 4;
        one = _mm256_srlv_epi64(one, _mm256_setr_epi64x(from, from + 1, from + 2, from + 3));
        one = _mm256_and_si256(one, _mm256_set1_epi8(1));
        index = _mm256_or_si256(_mm256_slli_epi16(index, 1), one);
    }
    /* With 5 or 6 bits the levels are evenly spaced (codec.c), so no table is needed. */
    if (bits == 5) return _mm256_or_si256(_mm256_slli_epi16(index, 2), _mm256_set1_epi8(2));
    if (bits == 6) return _mm256_or_si256(_mm256_slli_epi16(index, 1), _mm256_set1_epi8(1));
    return _mm256_shuffle_epi8(table, index);
}

AVX2_INLINE int32_t total(__m256i sums)
{
    __m128i four = _mm_add_epi32(_mm256_castsi256_si128(sums), _mm256_extracti128_si256(sums, 1));
    __m128i two = _mm_add_epi32(four, _mm_shuffle_epi32(four, 0x4e));
    return _mm_cvtsi128_si32(_mm_add_epi32(two, _mm_shuffle_epi32(two, 0xb1)));
}

AVX2_INLINE __m256i levels_table(const struct codec *c)
{
    return _mm256_broadcastsi128_si256(_mm_loadu_si128((const void *)c->levels));
}

/* Multiplies 32 8-bit levels with the probe. A probe made from another code reaches ±127, and the
 * sum of two such products with unsigned levels would overflow 16 bits. So the levels' offset is
 * removed, and the probe's signs are moved onto them. */
AVX2_INLINE __m256i products_8(const uint8_t *code, const __m256i *probe)
{
    __m256i steps = _mm256_loadu_si256(probe), some = _mm256_loadu_si256((const void *)code);
    some = _mm256_xor_si256(some, _mm256_set1_epi8(INT8_MIN));
    __m256i pairs = _mm256_maddubs_epi16(_mm256_abs_epi8(steps), _mm256_sign_epi8(some, steps));
    return _mm256_madd_epi16(pairs, _mm256_set1_epi16(1));
}

AVX2_INLINE void cosines(const struct codec *c, const struct probe *p,
                         const struct node *const *nodes, uint32_t count, float *out, uint32_t bits)
{
    __m256i table = levels_table(c), ones = _mm256_set1_epi16(1);
    for (uint32_t i = 0; i < count && i < PREFETCH_AHEAD; i++)
        prefetch_node(nodes[i], c->bytes);
    for (uint32_t i = 0; i < count; i++) {
        const __m256i *steps = p->data;
        const uint8_t *group = nodes[i]->code;
        __m256i sums = _mm256_setzero_si256();
        if (i + PREFETCH_AHEAD < count) prefetch_node(nodes[i + PREFETCH_AHEAD], c->bytes);
        for (uint32_t g = 0; g < c->groups; g++, group += 8 * (size_t)bits, steps += 2) {
            if (bits == 8) {
                sums = _mm256_add_epi32(sums, products_8(group, steps));
                sums = _mm256_add_epi32(sums, products_8(group + 32, steps + 1));
                continue;
            }
            __m256i a =
                _mm256_maddubs_epi16(levels(group, bits, 0, table), _mm256_loadu_si256(steps));
            __m256i b =
                _mm256_maddubs_epi16(levels(group, bits, 1, table), _mm256_loadu_si256(steps + 1));
            sums = _mm256_add_epi32(sums, _mm256_madd_epi16(_mm256_add_epi16(a, b), ones));
        }
        out[i] = p->scale * nodes[i]->scale * (float)(total(sums) - (bits == 8 ? 0 : p->bias));
    }
}

#define X(bits)                                                                                    \
    AVX2 static void cosines_##bits(const struct codec *c, const struct probe *p,                  \
                                    const struct node *const *nodes, uint32_t count, float *out)   \
    {                                                                                              \
        cosines(c, p, nodes, count, out, bits);                                                    \
    }
X(1)
X(2)
X(3)
X(4)
X(5)
X(6)
X(8)
#undef X

AVX2 static float floats(const float *a, const float *b, uint32_t count, bool apart)
{
    return apart ? wide_floats(a, b, count, true) : wide_floats(a, b, count, false);
}

AVX2_INLINE int32_t unpack_bits(const struct codec *c, const uint8_t *code, int8_t *out,
                                uint32_t bits)
{
    __m256i table = levels_table(c), sums = _mm256_setzero_si256(), *to = (void *)out;
    __m256i offset = _mm256_set1_epi8((char)c->offset);
    for (uint32_t g = 0; g < c->groups; g++, code += 8 * (size_t)bits)
        for (uint32_t half = 0; half < 2; half++) {
            __m256i some = levels(code, bits, half, table);
            sums = _mm256_add_epi64(sums, _mm256_sad_epu8(some, _mm256_setzero_si256()));
            _mm256_storeu_si256(to++, _mm256_sub_epi8(some, offset));
        }
    return total(sums) - (int32_t)(c->offset * c->width);
}

AVX2 static int32_t unpack(const struct codec *c, const uint8_t *code, int8_t *out)
{
    switch (c->bits) {
    case 1:
        return unpack_bits(c, code, out, 1);
    case 2:
        return unpack_bits(c, code, out, 2);
    case 3:
        return unpack_bits(c, code, out, 3);
    case 4:
        return unpack_bits(c, code, out, 4);
    case 5:
        return unpack_bits(c, code, out, 5);
    case 6:
        return unpack_bits(c, code, out, 6);
    default:
        return unpack_bits(c, code, out, 8);
    }
}

AVX2 static void rotate(const struct codec *c, float *x)
{
    wide_rotate(c, x);
}

AVX2 static void sums(const double *a, const float *b, uint32_t count, bool apart, struct sums *out)
{
    apart ? wide_sums(a, b, count, true, out) : wide_sums(a, b, count, false, out);
}

const struct kernels kernels_avx2 = {
    .name = "avx2",
    .floats = floats,
    .cosines = {NULL, cosines_1, cosines_2, cosines_3, cosines_4, cosines_5, cosines_6, NULL,
                cosines_8},
    .unpack = unpack,
    .rotate = rotate,
    .sums = sums,
};

/* ---- AVX-512: a whole group fits one register, and one instruction multiplies and accumulates in
 * 32 bits */

#define AVX512 __attribute__((target("avx512f,avx512bw,avx512vl,avx512vnni")))
#define AVX512_INLINE                                                                              \
    static inline __attribute__((always_inline, target("avx512f,avx512bw,avx512vl,avx512vnni")))

AVX512_INLINE __m512i group_levels(const uint8_t *group, uint32_t bits, __m512i table)
{
    __m512i index = _mm512_setzero_si512();
    if (bits == 8) return _mm512_loadu_si512((const void *)group);
    if ((bits & 4) != 0) {
        __m256i four = _mm256_loadu_si256((const void *)group);
        index = _mm512_inserti64x4(_mm512_castsi256_si512(four), _mm256_srli_epi16(four, 4), 1);
        index = _mm512_and_si512(index, _mm512_set1_epi8(15));
        group += 32;
    }
    if ((bits & 2) != 0) {
        __m512i two = _mm512_broadcast_i32x4(_mm_loadu_si128((const void *)group));
        two = _mm512_srlv_epi32(two,
                                _mm512_set_epi32(6, 6, 6, 6, 4, 4, 4, 4, 2, 2, 2, 2, 0, 0, 0, 0));
        two = _mm512_and_si512(two, _mm512_set1_epi8(3));
        index = _mm512_or_si512(_mm512_slli_epi16(index, 2), two);
        group += 16;
    }
    if ((bits & 1) != 0) {
        __m512i one = _mm512_broadcastq_epi64(_mm_loadl_epi64((const void *)group));
        one = _mm512_srlv_epi64(one, _mm512_set_epi64(7, 6, 5, 4, 3, 2, 1, 0));
        one = _mm512_and_si512(one, _mm512_set1_epi8(1));
        index = _mm512_or_si512(_mm512_slli_epi16(index, 1), one);
    }
    if (bits == 5) return _mm512_or_si512(_mm512_slli_epi16(index, 2), _mm512_set1_epi8(2));
    if (bits == 6) return _mm512_or_si512(_mm512_slli_epi16(index, 1), _mm512_set1_epi8(1));
    return _mm512_shuffle_epi8(table, index);
}

AVX512_INLINE void cosines512(const struct codec *c, const struct probe *p,
                              const struct node *const *nodes, uint32_t count, float *out,
                              uint32_t bits)
{
    __m512i table = _mm512_broadcast_i32x4(_mm_loadu_si128((const void *)c->levels));
    for (uint32_t i = 0; i < count && i < PREFETCH_AHEAD; i++)
        prefetch_node(nodes[i], c->bytes);
    for (uint32_t i = 0; i < count; i++) {
        const int8_t *steps = p->data;
        const uint8_t *group = nodes[i]->code;
        __m512i sums = _mm512_setzero_si512();
        if (i + PREFETCH_AHEAD < count) prefetch_node(nodes[i + PREFETCH_AHEAD], c->bytes);
        for (uint32_t g = 0; g < c->groups; g++, group += 8 * (size_t)bits, steps += CODEC_GROUP)
            sums = _mm512_dpbusd_epi32(sums, group_levels(group, bits, table),
                                       _mm512_loadu_si512((const void *)steps));
        out[i] = p->scale * nodes[i]->scale * (float)(_mm512_reduce_add_epi32(sums) - p->bias);
    }
}

#define X(bits)                                                                                    \
    AVX512 static void cosines512_##bits(const struct codec *c, const struct probe *p,             \
                                         const struct node *const *nodes, uint32_t count,          \
                                         float *out)                                               \
    {                                                                                              \
        cosines512(c, p, nodes, count, out, bits);                                                 \
    }
/* clang-format off */
X(1) X(2) X(3) X(4) X(5) X(6) X(8)
/* clang-format on */
#undef X

    const struct kernels kernels_avx512 = {
        .name = "avx512",
        .floats = floats,
        .cosines = {NULL, cosines512_1, cosines512_2, cosines512_3, cosines512_4, cosines512_5,
                    cosines512_6, NULL, cosines512_8},
        .unpack = unpack,
        .rotate = rotate,
        .sums = sums,
};

#endif
