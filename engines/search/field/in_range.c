#include "engines/search/field/in_range.h"

#include <string.h>
#if defined(__x86_64__)
#include <immintrin.h>
#endif

static uint64_t in_range_plain(const double *values, double min, double max)
{
    __attribute__((vector_size(16))) double two;
    __attribute__((vector_size(16))) uint64_t bits = {0, 0}, bit = {1, 2};
#pragma GCC unroll 8
    for (uint32_t i = 0; i < 64; i += 2) {
        memcpy(&two, values + i, sizeof two);
        bits |= bit & (__typeof__(bit))(two >= min) & (__typeof__(bit))(two <= max);
        bit <<= 2;
    }
    return bits[0] | bits[1];
}

uint64_t spread_plain(uint64_t bits, uint64_t places)
{
    uint64_t out = 0;
    if (bits == UINT64_MAX) return places;
    for (; places != 0; places &= places - 1, bits >>= 1)
        out |= places & -places & -(bits & 1);
    return out;
}

#if defined(__x86_64__)

#define AVX2 __attribute__((target("avx2")))
#define AVX512 __attribute__((target("avx512f")))

AVX2 static uint64_t in_range_avx2(const double *values, double min, double max)
{
    __m256d low = _mm256_set1_pd(min), high = _mm256_set1_pd(max);
    uint64_t bits = 0;
#pragma GCC unroll 16
    for (uint32_t i = 0; i < 64; i += 4) {
        __m256d some = _mm256_loadu_pd(values + i);
        __m256d fit = _mm256_and_pd(_mm256_cmp_pd(some, low, _CMP_GE_OQ),
                                    _mm256_cmp_pd(some, high, _CMP_LE_OQ));
        bits |= (uint64_t)_mm256_movemask_pd(fit) << i;
    }
    return bits;
}

AVX512 static uint64_t in_range_avx512(const double *values, double min, double max)
{
    __m512d low = _mm512_set1_pd(min), high = _mm512_set1_pd(max);
    uint64_t bits = 0;
#pragma GCC unroll 8
    for (uint32_t i = 0; i < 64; i += 8) {
        __m512d some = _mm512_loadu_pd(values + i);
        __mmask8 above = _mm512_cmp_pd_mask(some, low, _CMP_GE_OQ);
        bits |= (uint64_t)_mm512_mask_cmp_pd_mask(above, some, high, _CMP_LE_OQ) << i;
    }
    return bits;
}

__attribute__((target("bmi2"))) static uint64_t spread_bmi2(uint64_t bits, uint64_t places)
{
    return _pdep_u64(bits, places);
}

#endif

uint32_t range_kernels_usable(range_kernel *out[RANGE_KERNELS_MAX])
{
    uint32_t count = 0;
#if defined(__x86_64__)
    if (__builtin_cpu_supports("avx512f")) out[count++] = in_range_avx512;
    if (__builtin_cpu_supports("avx2")) out[count++] = in_range_avx2;
#endif
    out[count++] = in_range_plain;
    return count;
}

range_kernel *range_kernel_best(void)
{
    range_kernel *all[RANGE_KERNELS_MAX];
    (void)range_kernels_usable(all);
    return all[0];
}

spread_kernel *spread_kernel_best(void)
{
#if defined(__x86_64__)
    if (__builtin_cpu_supports("bmi2")) return spread_bmi2;
#endif
    return spread_plain;
}
