/* The reference is a byte-by-byte SipHash whose numbers of rounds are parameters. As SipHash-2-4 it
 * is checked against the paper's test vectors, and as SipHash-1-3 it must equal our hash. */
#include "shard/base/hash.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/mem.h"
#include "shard/base/rng.h"

static uint64_t turn(uint64_t v, int n)
{
    return (v << n) | (v >> (64 - n));
}

static void rounds(uint64_t v[4], int n)
{
    while (n-- > 0) {
        v[0] += v[1];
        v[1] = turn(v[1], 13);
        v[1] ^= v[0];
        v[0] = turn(v[0], 32);
        v[2] += v[3];
        v[3] = turn(v[3], 16);
        v[3] ^= v[2];
        v[0] += v[3];
        v[3] = turn(v[3], 21);
        v[3] ^= v[0];
        v[2] += v[1];
        v[1] = turn(v[1], 17);
        v[1] ^= v[2];
        v[2] = turn(v[2], 32);
    }
}

static uint64_t word_at(const uint8_t *p, size_t bytes)
{
    uint64_t v = 0;
    for (size_t i = 0; i < bytes; i++)
        v |= (uint64_t)p[i] << (8 * i);
    return v;
}

static uint64_t reference(const uint8_t key[16], const uint8_t *p, size_t len, int c, int d)
{
    uint64_t k0 = word_at(key, 8), k1 = word_at(key + 8, 8);
    uint64_t v[4] = {k0 ^ 0x736f6d6570736575, k1 ^ 0x646f72616e646f6d, k0 ^ 0x6c7967656e657261,
                     k1 ^ 0x7465646279746573};
    size_t at = 0;
    for (; at + 8 <= len; at += 8) {
        uint64_t m = word_at(p + at, 8);
        v[3] ^= m;
        rounds(v, c);
        v[0] ^= m;
    }
    uint64_t m = word_at(p + at, len - at) | (uint64_t)len << 56;
    v[3] ^= m;
    rounds(v, c);
    v[0] ^= m;
    v[2] ^= 0xff;
    rounds(v, d);
    return v[0] ^ v[1] ^ v[2] ^ v[3];
}

static void test_reference_is_siphash(void **state)
{
    (void)state;
    uint8_t key[16], data[64];
    for (uint8_t i = 0; i < 64; i++)
        data[i] = i;
    memcpy(key, data, 16);
    assert_true(reference(key, data, 0, 2, 4) == 0x726fdb47dd0e0e31);
    assert_true(reference(key, data, 8, 2, 4) == 0x93f5f5799a932462);
    assert_true(reference(key, data, 15, 2, 4) == 0xa129ca6149be45e5);
}

static void test_every_length_and_key(void **state)
{
    (void)state;
    struct rng r;
    rng_seed(&r, 12);
    for (int round = 0; round < 200; round++) {
        uint8_t key[16];
        for (size_t i = 0; i < sizeof key; i++)
            key[i] = (uint8_t)rng_next(&r);
        hash_seed(key);
        for (size_t len = 0; len < 100; len++) {
            /* The data has its own block, so that a sanitizer sees a read before or after it. */
            uint8_t *data = mem_alloc(MEM_TEST, len), *lower = mem_alloc(MEM_TEST, len);
            for (size_t i = 0; i < len; i++) {
                data[i] = (uint8_t)rng_next(&r);
                lower[i] = data[i] >= 'A' && data[i] <= 'Z' ? data[i] + 32 : data[i];
            }
            assert_true(hash_bytes(bytes_view(data, len)) == reference(key, data, len, 1, 3));
            assert_true(hash_nocase(bytes_view(data, len)) == reference(key, lower, len, 1, 3));
            mem_free(MEM_TEST, data, len);
            mem_free(MEM_TEST, lower, len);
        }
    }
}

static void test_nocase_folds_every_ascii_letter_in_every_place(void **state)
{
    (void)state;
    for (size_t at = 0; at < 16; at++) {
        for (int c = 0; c < 256; c++) {
            uint8_t a[16], b[16];
            memset(a, 'q', sizeof a);
            memset(b, 'Q', sizeof b);
            a[at] = (uint8_t)c;
            b[at] = (uint8_t)(c >= 'a' && c <= 'z' ? c - 32 : c);
            assert_true(hash_nocase(bytes_view(a, 16)) == hash_nocase(bytes_view(b, 16)));
        }
    }
    assert_true(hash_nocase(BYTES_LIT("[")) != hash_nocase(BYTES_LIT("{")));
    assert_true(hash_nocase(BYTES_LIT("@")) != hash_nocase(BYTES_LIT("`")));
    assert_true(hash_bytes(BYTES_LIT("a")) != hash_bytes(BYTES_LIT("A")));
}

/* Flipping any one bit of the input flips about half the bits of the hash, and inputs of zeros
 * differ by their length alone. This test runs last, because AES stays on. */
static void test_aes_mixes_every_bit_of_every_length(void **state)
{
    (void)state;
    uint64_t of_zeros[101];
    hash_use_aes();
    for (size_t len = 0; len <= 100; len++) {
        uint8_t *data = mem_zalloc(MEM_TEST, len);
        of_zeros[len] = hash_bytes(bytes_view(data, len));
        for (size_t shorter = 0; shorter < len; shorter++)
            assert_true(of_zeros[shorter] != of_zeros[len]);
        for (size_t bit = 0; bit < len * 8; bit++) {
            data[bit / 8] = (uint8_t)(1u << bit % 8);
            assert_in_range(__builtin_popcountll(hash_bytes(bytes_view(data, len)) ^ of_zeros[len]),
                            10, 54);
            data[bit / 8] = 0;
        }
        mem_free(MEM_TEST, data, len);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_reference_is_siphash),
        cmocka_unit_test(test_every_length_and_key),
        cmocka_unit_test(test_nocase_folds_every_ascii_letter_in_every_place),
        cmocka_unit_test(test_aes_mixes_every_bit_of_every_length),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
