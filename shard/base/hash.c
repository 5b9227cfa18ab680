/* shard/base/hash.c: SipHash-1-3 (Aumasson, Bernstein) with a 128-bit key. One compression round
 * per 8 bytes and three at the end: enough against collision attacks on tables, and twice as fast
 * as 2-4 on keys of 8 to 32 bytes.
 *
 * Most keys have at most 32 bytes. For those, x86-64 computes a CBC-MAC with all ten rounds of
 * AES, which is a keyed pseudorandom function too and takes a fifth of the instructions.
 *
 * Clients choose the keys, so the faster hashes with one or two AES rounds are not safe enough.
 * Above two blocks, the latency of chained rounds would outweigh the instructions saved. So keys of up
 * to 96 bytes, such as those with a workspace's prefix, have their blocks encrypted side by side, as in PMAC. */
#include "shard/base/hash.h"
#include "shard/base/codec.h"

#include "shard/base/attr.h"

#ifdef __x86_64__
#include <emmintrin.h>
#endif

struct sip {
    uint64_t v0, v1, v2, v3;
};

/* The state before the first word: the algorithm's constants, mixed with the key by hash_seed. */
static struct sip start = {0x736f6d6570736575, 0x646f72616e646f6d, 0x6c7967656e657261,
                           0x7465646279746573};

void hash_seed(const uint8_t key[16])
{
    uint64_t k0 = load64(key), k1 = load64(key + 8);
    start = (struct sip){k0 ^ 0x736f6d6570736575, k1 ^ 0x646f72616e646f6d, k0 ^ 0x6c7967656e657261,
                         k1 ^ 0x7465646279746573};
}

/* The last len & 7 bytes, low byte first, without reading outside the data. */
HOT_INLINE uint64_t load_tail(const uint8_t *data, size_t len)
{
    size_t tail = len & 7;
    if (tail == 0) return 0;
    if (len >= 8) return load64(data + len - 8) >> (8 * (8 - tail));
    if (len >= 4) {
        uint64_t high = load32(data + len - 4);
        return load32(data) | high << (8 * (len - 4));
    }
    return data[0] | (uint64_t)data[len / 2] << (8 * (len / 2)) |
           (uint64_t)data[len - 1] << (8 * (len - 1));
}

/* Converts the ASCII capitals among eight bytes to lower case. */
HOT_INLINE uint64_t lower8(uint64_t v)
{
    const uint64_t ones = 0x0101010101010101;
    uint64_t low7 = v & (0x7f * ones);
    /* The high bit is set where a byte is >= 'A'. */
    uint64_t from_a = low7 + (0x80 - 'A') * ones;
    /* The high bit is set where a byte is > 'Z'. */
    uint64_t past_z = low7 + (0x80 - 'Z' - 1) * ones;
    uint64_t capital = from_a & ~past_z & ~v & (0x80 * ones);
    return v | capital >> 2;
}

HOT_INLINE uint64_t rotl(uint64_t v, unsigned n)
{
    return v << n | v >> (64 - n);
}

HOT_INLINE void sip_round(struct sip *s)
{
    s->v0 += s->v1;
    s->v2 += s->v3;
    s->v1 = rotl(s->v1, 13) ^ s->v0;
    s->v3 = rotl(s->v3, 16) ^ s->v2;
    s->v0 = rotl(s->v0, 32) + s->v3;
    s->v2 += s->v1;
    s->v3 = rotl(s->v3, 21) ^ s->v0;
    s->v1 = rotl(s->v1, 17) ^ s->v2;
    s->v2 = rotl(s->v2, 32);
}

HOT_INLINE void sip_word(struct sip *s, uint64_t word)
{
    s->v3 ^= word;
    sip_round(s);
    s->v0 ^= word;
}

HOT_INLINE uint64_t sip13(const uint8_t *data, size_t len, bool nocase)
{
    struct sip s = start;
    size_t whole = len & ~(size_t)7;
    for (size_t i = 0; i < whole; i += 8) {
        uint64_t word = load64(data + i);
        sip_word(&s, nocase ? lower8(word) : word);
    }
    uint64_t tail = load_tail(data, len);
    sip_word(&s, (nocase ? lower8(tail) : tail) | (uint64_t)len << 56);
    s.v2 ^= 0xff;
    sip_round(&s);
    sip_round(&s);
    sip_round(&s);
    return s.v0 ^ s.v1 ^ s.v2 ^ s.v3;
}

#ifdef __x86_64__
#define AES_BYTES_MAX 32u
#define AES_WIDE_BYTES_MAX 96u
#define AES_ROUNDS 10u

static struct {
    __m128i round[AES_ROUNDS];
    /* Each input length has its own secret initial state, which makes CBC-MAC safe for
     * variable-length inputs. */
    __m128i start[AES_WIDE_BYTES_MAX + 1];
    __m128i mask[AES_WIDE_BYTES_MAX / 16]; /* A secret for each position of a block. */
    size_t below; /* Inputs shorter than this use AES. It is 0 until hash_use_aes(). */
} aes;

/* Derives a secret AES value by hashing a counter with SipHash. Clients cannot learn the value,
 * because from then on inputs this short are hashed with AES. */
static __m128i derive(uint64_t *counter)
{
    uint64_t half[2];
    for (int i = 0; i < 2; i++, ++*counter)
        half[i] = sip13((const uint8_t *)counter, sizeof *counter, false);
    return _mm_set_epi64x((long long)half[0], (long long)half[1]);
}

void hash_use_aes(void)
{
    uint64_t counter = 0;
    if (!__builtin_cpu_supports("aes")) return;
    for (uint32_t i = 0; i < AES_ROUNDS; i++)
        aes.round[i] = derive(&counter);
    for (uint32_t i = 0; i <= AES_WIDE_BYTES_MAX; i++)
        aes.start[i] = derive(&counter);
    for (uint32_t i = 0; i < COUNT_OF(aes.mask); i++)
        aes.mask[i] = derive(&counter);
    aes.below = AES_BYTES_MAX + 1;
}

/* Intrinsics would need a target attribute, which prevents inlining into the callers. */
HOT_INLINE __m128i aes_encrypt(__m128i block)
{
#pragma GCC unroll 10
    for (uint32_t i = 0; i < AES_ROUNDS; i++)
        __asm__ volatile("aesenc %1, %0" : "+x"(block) : "m"(aes.round[i]));
    return block;
}

/* Hashes a short input with AES. Its two loads may overlap, but together with the length they still
 * identify the input uniquely. */
HOT_INLINE uint64_t aes_mac(const uint8_t *data, size_t len)
{
    __m128i state = aes.start[len], last;
    if (len > 16) {
        state = aes_encrypt(_mm_xor_si128(state, _mm_loadu_si128((const void *)data)));
        last = _mm_loadu_si128((const void *)(data + len - 16));
    } else if (len >= 8) {
        last = _mm_set_epi64x((long long)load64(data), (long long)load64(data + len - 8));
    } else {
        last = _mm_cvtsi64_si128((long long)load_tail(data, len));
    }
    return (uint64_t)_mm_cvtsi128_si64(aes_encrypt(_mm_xor_si128(state, last)));
}

HOT_INLINE uint64_t aes_wide_mac(const uint8_t *data, size_t len)
{
    __m128i sum = _mm_xor_si128(aes.start[len], _mm_loadu_si128((const void *)(data + len - 16)));
    for (size_t i = 0; i < (len - 1) / 16; i++) {
        __m128i block = _mm_loadu_si128((const void *)(data + 16 * i));
        sum = _mm_xor_si128(sum, aes_encrypt(_mm_xor_si128(block, aes.mask[i])));
    }
    return (uint64_t)_mm_cvtsi128_si64(aes_encrypt(sum));
}
#else
void hash_use_aes(void) {}
#endif

__attribute__((noinline)) static uint64_t hash_longer(struct bytes data)
{
#ifdef __x86_64__
    if (data.len <= AES_WIDE_BYTES_MAX && aes.below != 0) return aes_wide_mac(data.data, data.len);
#endif
    return sip13(data.data, data.len, false);
}

uint64_t hash_bytes(struct bytes data)
{
#ifdef __x86_64__
    if (likely(data.len < aes.below)) return aes_mac(data.data, data.len);
#endif
    return hash_longer(data);
}

uint64_t hash_nocase(struct bytes data)
{
    return sip13(data.data, data.len, true);
}
