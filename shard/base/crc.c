/* shard/base/crc.c: three checksums, eight bytes per step by tables ("slicing by 8": table k holds
 * the effect of a byte that k more bytes follow). The tables are computed before main() runs.
 *
 *   crc16   XMODEM: polynomial 0x1021, high bit first, start 0; by carry-less multiplication where it can
 *   crc32c  Castagnoli: reflected 0x82f63b78, start and result inverted; by the processor where it can
 *   crc64   Jones: reflected 0x95ac9329ac4bc9b5, start as given, result as it is; long inputs by carry-less
 *           multiplication where it can */
#include "shard/base/crc.h"
#include "shard/base/codec.h"

#ifdef __x86_64__
#include <tmmintrin.h>
#include <wmmintrin.h>
#endif
#ifdef __aarch64__
#include <arm_acle.h>
#include <sys/auxv.h>
#endif

#include "shard/base/attr.h"

static uint16_t table16[8][256];
static uint32_t table32c[8][256];
static uint64_t table64[8][256];

static uint32_t crc32c_raw_table(uint32_t crc, const uint8_t *p, size_t len);
static uint32_t (*crc32c_raw)(uint32_t crc, const uint8_t *p, size_t len) = crc32c_raw_table;

static uint64_t reflected_byte(uint64_t crc, uint64_t poly)
{
    for (int bit = 0; bit < 8; bit++)
        crc = (crc >> 1) ^ ((crc & 1) != 0 ? poly : 0);
    return crc;
}

static void tables_first(void)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t crc = i << 8;
        for (int bit = 0; bit < 8; bit++)
            crc = (crc << 1) ^ ((crc & 0x8000) != 0 ? 0x1021u : 0);
        table16[0][i] = (uint16_t)crc;
        table32c[0][i] = (uint32_t)reflected_byte(i, 0x82f63b78);
        table64[0][i] = reflected_byte(i, 0x95ac9329ac4bc9b5);
    }
}

static void tables_next(uint32_t k)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint16_t a = table16[k - 1][i];
        uint32_t b = table32c[k - 1][i];
        uint64_t c = table64[k - 1][i];
        table16[k][i] = (uint16_t)(a << 8) ^ table16[0][a >> 8];
        table32c[k][i] = b >> 8 ^ table32c[0][b & 0xff];
        table64[k][i] = c >> 8 ^ table64[0][c & 0xff];
    }
}

#ifdef __x86_64__
/* CRC16 by carry-less multiplication, for keys of 16 bytes or more. P is its polynomial. */
static struct {
    __m128i fold;   /* x^128 and x^192 modulo P. */
    __m128i reduce; /* x^64 modulo P, and the quotient x^80 / P without its top bit. */
    __m128i poly;
    /* The shortest input that uses this method, or SIZE_MAX if the CPU lacks the instruction. */
    size_t from;
} clmul16 = {.from = SIZE_MAX};

/* Returns x^n modulo P. The low 64 bits of the quotient go to *quotient_out. */
static long long divide_power(uint32_t n, uint64_t *quotient_out)
{
    uint32_t rest = 1;
    for (*quotient_out = 0; n > 0; n--) {
        rest <<= 1;
        *quotient_out = *quotient_out << 1 | rest >> 16;
        if (rest >> 16 != 0) rest ^= 0x11021;
    }
    return rest;
}

static void clmul16_start(void)
{
    uint64_t quotient, unused;
    (void)divide_power(80, &quotient);
    clmul16.fold = _mm_set_epi64x(divide_power(192, &unused), divide_power(128, &unused));
    clmul16.reduce = _mm_set_epi64x((long long)quotient, divide_power(64, &unused));
    clmul16.poly = _mm_cvtsi32_si128(0x1021);
    clmul16.from = 16;
}

/* Multiplies a half of a with a half of b. An intrinsic would prevent inlining into the callers. */
#define CLMUL(a, b, halves)                                                                        \
    ({                                                                                             \
        __m128i product_ = (a);                                                                    \
        __asm__ volatile("pclmulqdq %2, %1, %0" : "+x"(product_) : "m"(b), "i"(halves));           \
        product_;                                                                                  \
    })

/* Loads the first n of 16 readable bytes as a big-endian number. */
HOT_INLINE __m128i load_reversed(const uint8_t *p, size_t n)
{
    static const int8_t order[32] = {15, 14, 13, 12, 11, 10, 9,  8,  7,  6,  5,
                                     4,  3,  2,  1,  0,  -1, -1, -1, -1, -1, -1,
                                     -1, -1, -1, -1, -1, -1, -1, -1, -1, -1};
    return _mm_shuffle_epi8(_mm_loadu_si128((const void *)p),
                            _mm_loadu_si128((const void *)(order + 16 - n)));
}

HOT_INLINE uint16_t crc16_clmul(const uint8_t *p, size_t len)
{
    size_t at = (len - 1) % 16 + 1;
    __m128i x = load_reversed(p, at);
    for (; at < len; at += 16)
        x = CLMUL(x, clmul16.fold, 0x00) ^ CLMUL(x, clmul16.fold, 0x11) ^ load_reversed(p + at, 16);
    /* Fold the high half into the low one, twice, and take the remainder by Barrett's method. */
    __m128i folded = CLMUL(x, clmul16.reduce, 0x01);
    x ^= folded ^ CLMUL(folded, clmul16.reduce, 0x01);
    x ^= _mm_srli_si128(CLMUL(x, clmul16.reduce, 0x10), 8);
    return (uint16_t)_mm_cvtsi128_si32(CLMUL(x, clmul16.poly, 0x00));
}
#endif

uint16_t crc16(const void *data, size_t len)
{
    const uint8_t *p = data;
#ifdef __x86_64__
    if (len >= clmul16.from) return crc16_clmul(p, len);
#endif
    uint32_t crc = 0;
    for (; len >= 8; len -= 8, p += 8) {
        crc = (uint32_t)(table16[7][p[0] ^ crc >> 8] ^ table16[6][p[1] ^ (crc & 0xff)] ^
                         table16[5][p[2]] ^ table16[4][p[3]] ^ table16[3][p[4]] ^ table16[2][p[5]] ^
                         table16[1][p[6]] ^ table16[0][p[7]]);
    }
    if (len >= 4) {
        crc = (uint32_t)(table16[3][p[0] ^ crc >> 8] ^ table16[2][p[1] ^ (crc & 0xff)] ^
                         table16[1][p[2]] ^ table16[0][p[3]]);
        len -= 4;
        p += 4;
    }
    for (; len > 0; len--, p++)
        crc = (crc << 8 & 0xff00) ^ table16[0][crc >> 8 ^ *p];
    return (uint16_t)crc;
}

static uint32_t crc32c_raw_table(uint32_t crc, const uint8_t *p, size_t len)
{
    for (; len >= 8; len -= 8, p += 8) {
        uint64_t v = load64(p) ^ crc;
        crc = table32c[7][v & 0xff] ^ table32c[6][v >> 8 & 0xff] ^ table32c[5][v >> 16 & 0xff] ^
              table32c[4][v >> 24 & 0xff] ^ table32c[3][v >> 32 & 0xff] ^
              table32c[2][v >> 40 & 0xff] ^ table32c[1][v >> 48 & 0xff] ^ table32c[0][v >> 56];
    }
    for (; len > 0; len--, p++)
        crc = crc >> 8 ^ table32c[0][(crc ^ *p) & 0xff];
    return crc;
}

#ifdef __x86_64__
/* Each instruction must wait three cycles for the one before it, so three lanes run side by side. */
#define LANE_BYTES ((size_t)512)
static uint32_t table_lane[4]
                          [256]; /* The effect of each byte of a checksum after LANE_BYTES zeros. */

static uint32_t past_lane(uint64_t crc)
{
    return table_lane[0][crc & 0xff] ^ table_lane[1][crc >> 8 & 0xff] ^
           table_lane[2][crc >> 16 & 0xff] ^ table_lane[3][crc >> 24];
}

__attribute__((target("sse4.2"))) static uint32_t crc32c_raw_sse42(uint32_t crc, const uint8_t *p,
                                                                   size_t len)
{
    uint64_t wide = crc;
    for (; len >= 3 * LANE_BYTES; len -= 3 * LANE_BYTES, p += 3 * LANE_BYTES) {
        uint64_t second = 0, third = 0;
        for (size_t i = 0; i < LANE_BYTES; i += 8) {
            wide = __builtin_ia32_crc32di(wide, load64(p + i));
            second = __builtin_ia32_crc32di(second, load64(p + LANE_BYTES + i));
            third = __builtin_ia32_crc32di(third, load64(p + 2 * LANE_BYTES + i));
        }
        wide = past_lane(past_lane(wide) ^ second) ^ third;
    }
    for (; len >= 8; len -= 8, p += 8)
        wide = __builtin_ia32_crc32di(wide, load64(p));
    crc = (uint32_t)wide;
    for (; len > 0; len--, p++)
        crc = __builtin_ia32_crc32qi(crc, *p);
    return crc;
}

static void sse42_start(void)
{
    static const uint8_t zeros[LANE_BYTES];
    for (uint32_t k = 0; k < 4; k++)
        for (uint32_t i = 0; i < 256; i++)
            table_lane[k][i] = crc32c_raw_sse42(i << 8 * k, zeros, LANE_BYTES);
    crc32c_raw = crc32c_raw_sse42;
}
#elif defined(__aarch64__)
__attribute__((target("+crc"))) static uint32_t crc32c_raw_arm(uint32_t crc, const uint8_t *p,
                                                               size_t len)
{
    for (; len >= 8; len -= 8, p += 8)
        crc = __crc32cd(crc, load64(p));
    for (; len > 0; len--, p++)
        crc = __crc32cb(crc, *p);
    return crc;
}
#endif

static uint64_t crc64_table(uint64_t crc, const uint8_t *p, size_t len)
{
    for (; len >= 8; len -= 8, p += 8) {
        uint64_t v = load64(p) ^ crc;
        crc = table64[7][v & 0xff] ^ table64[6][v >> 8 & 0xff] ^ table64[5][v >> 16 & 0xff] ^
              table64[4][v >> 24 & 0xff] ^ table64[3][v >> 32 & 0xff] ^ table64[2][v >> 40 & 0xff] ^
              table64[1][v >> 48 & 0xff] ^ table64[0][v >> 56];
    }
    for (; len > 0; len--, p++)
        crc = crc >> 8 ^ table64[0][(crc ^ *p) & 0xff];
    return crc;
}

#ifdef __x86_64__
#define FOLD_BYTES 64u
/* Multipliers that shift the two halves of a 128-bit lane forward by FOLD_BYTES. */
static __m128i fold_factors;
static bool folds;

/* Returns x to that power modulo the polynomial of crc64, reflected. The power is 7 modulo 8. */
static uint64_t power64(uint32_t power)
{
    uint64_t crc = UINT64_C(1) << (63 - 7);
    for (uint32_t i = 0; i < power / 8; i++)
        crc = crc >> 8 ^ table64[0][crc & 0xff];
    return crc;
}

/* Folds the input, which has at least FOLD_BYTES, into four 128-bit lanes that have the same
 * checksum. */
__attribute__((target("pclmul"))) static uint64_t crc64_folded(uint64_t crc, const uint8_t *p,
                                                               size_t len)
{
    __m128i lanes[FOLD_BYTES / 16];
    memcpy(lanes, p, sizeof lanes);
    lanes[0] = _mm_xor_si128(lanes[0], _mm_cvtsi64_si128((long long)crc));
    for (p += FOLD_BYTES, len -= FOLD_BYTES; len >= FOLD_BYTES; p += FOLD_BYTES, len -= FOLD_BYTES)
#pragma GCC unroll 4
        for (uint32_t i = 0; i < FOLD_BYTES / 16; i++) {
            __m128i low = _mm_clmulepi64_si128(lanes[i], fold_factors, 0x00);
            __m128i high = _mm_clmulepi64_si128(lanes[i], fold_factors, 0x11);
            __m128i next = _mm_loadu_si128((const void *)(p + 16 * i));
            lanes[i] = _mm_xor_si128(_mm_xor_si128(low, high), next);
        }
    return crc64_table(crc64_table(0, (const uint8_t *)lanes, sizeof lanes), p, len);
}
#endif

__attribute__((constructor(101))) static void crc_start(void)
{
    tables_first();
    for (uint32_t k = 1; k < 8; k++)
        tables_next(k);
#ifdef __x86_64__
    __builtin_cpu_init();
    if (__builtin_cpu_supports("pclmul")) clmul16_start();
    folds = __builtin_cpu_supports("pclmul");
    /* The carry-less product of bit-reflected numbers is shifted by one bit. The exponents
     * compensate for that. */
    fold_factors = _mm_set_epi64x((long long)power64(8 * FOLD_BYTES - 1),
                                  (long long)power64(8 * FOLD_BYTES + 63));
    if (__builtin_cpu_supports("sse4.2")) sse42_start();
#elif defined(__aarch64__)
    if (getauxval(AT_HWCAP) & HWCAP_CRC32) crc32c_raw = crc32c_raw_arm;
#endif
}

uint32_t crc32c(uint32_t seed, const void *data, size_t len)
{
    return ~crc32c_raw(~seed, data, len);
}

uint32_t crc32c_table(uint32_t seed, const void *data, size_t len)
{
    return ~crc32c_raw_table(~seed, data, len);
}

uint64_t crc64(uint64_t seed, const void *data, size_t len)
{
#ifdef __x86_64__
    if (len >= 2 * FOLD_BYTES && folds) return crc64_folded(seed, data, len);
#endif
    return crc64_table(seed, data, len);
}
