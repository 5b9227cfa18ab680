/* Sparse and dense HyperLogLogs must hold the same registers after any operations, and untrusted
 * bytes must be read safely. tests/compat checks that the bytes equal Redis's. */
#include "shard/ds/hll.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/base/rng.h"

#define ROOM (HLL_SPARSE_BYTES_MAX + 3)

static uint8_t registers_of[2][HLL_REGISTERS];

static const uint8_t *registers(const struct hll *h, uint32_t into)
{
    memset(registers_of[into], 0, HLL_REGISTERS);
    assert_true(hll_merge(bytes_view(h->bytes, h->len), registers_of[into]));
    return registers_of[into];
}

static void test_sparse_is_dense(void **state)
{
    (void)state;
    static uint8_t a[ROOM], b[HLL_DENSE_BYTES];
    static uint8_t expected[HLL_REGISTERS];
    struct rng rng;
    rng_seed(&rng, 1);
    for (uint32_t round = 0; round < 30; round++) {
        struct hll sparse = {.bytes = a, .cap = sizeof a, .sparse_max = UINT64_MAX};
        struct hll dense = {.bytes = b, .cap = sizeof b};
        memset(expected, 0, sizeof expected);
        hll_clear(&sparse);
        hll_clear(&dense);
        assert_true(hll_make_dense(&dense));
        uint32_t near = (uint32_t)rng_below(&rng, HLL_REGISTERS) + 1;
        for (uint32_t i = 0; i < 600; i++) {
            uint32_t at = (uint32_t)rng_below(&rng, near);
            uint8_t value = (uint8_t)(rng_below(&rng, 32) + 1);
            enum hll_done done = value > expected[at] ? HLL_CHANGED : HLL_SAME;
            if (done == HLL_CHANGED) expected[at] = value;
            assert_int_equal(hll_raise(&sparse, at, value), done);
            assert_int_equal(hll_raise(&dense, at, value), done);
        }
        assert_false(hll_is_dense(bytes_view(sparse.bytes, sparse.len)));
        assert_memory_equal(registers(&sparse, 0), expected, HLL_REGISTERS);
        assert_memory_equal(registers(&dense, 1), expected, HLL_REGISTERS);
        assert_true(hll_make_dense(&sparse));
        assert_memory_equal(sparse.bytes, dense.bytes, HLL_DENSE_BYTES);
        memset(sparse.bytes + HLL_HEAD_BYTES, 0xff, HLL_DENSE_BYTES - HLL_HEAD_BYTES);
        hll_set_dense(&sparse, expected);
        assert_memory_equal(sparse.bytes, dense.bytes, HLL_DENSE_BYTES);
    }
}

/* A sparse HyperLogLog becomes dense when it exceeds its size limit, or when a register value is
 * too large for the sparse encoding. */
static void test_becomes_dense(void **state)
{
    (void)state;
    static uint8_t a[ROOM];
    struct hll h = {.bytes = a, .cap = sizeof a, .sparse_max = 40};
    hll_clear(&h);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(hll_raise(&h, i * 700, 3), HLL_CHANGED);
    assert_int_equal(h.len, HLL_DENSE_BYTES);
    hll_clear(&h);
    h.sparse_max = UINT64_MAX;
    assert_int_equal(hll_raise(&h, 16383, 33), HLL_CHANGED);
    assert_int_equal(h.len, HLL_DENSE_BYTES);
    assert_int_equal(registers(&h, 0)[16383], 33);
}

/* With arbitrary sparse runs, every call must return, and the sanitizers must see no access out of
 * bounds. */
static void test_foreign_runs(void **state)
{
    (void)state;
    static uint8_t a[ROOM];
    struct rng rng;
    rng_seed(&rng, 2);
    uint32_t whole = 0;
    for (uint32_t round = 0; round < 20000; round++) {
        struct hll h = {.bytes = a, .cap = sizeof a, .sparse_max = rng_below(&rng, 4000)};
        hll_clear(&h);
        h.len = HLL_HEAD_BYTES;
        for (uint32_t left = HLL_REGISTERS, n = (uint32_t)rng_below(&rng, 60); n > 0 && left > 0;
             n--) {
            uint8_t code = (uint8_t)rng_next(&rng);
            h.bytes[h.len++] = code;
            uint32_t count = hll_run_at(&h.bytes[h.len - 1], &h.bytes[h.len]).count;
            left -= count < left ? count : left;
        }
        /* Sometimes append a run of zeros up to about the last register, so that the value may be
         * valid. */
        if (rng_below(&rng, 2)) {
            h.bytes[h.len++] = 0x7f;
            h.bytes[h.len++] = (uint8_t)(0xff - rng_below(&rng, 3));
        }
        memset(registers_of[0], 0, HLL_REGISTERS);
        whole += hll_merge(bytes_view(h.bytes, h.len), registers_of[0]);
        for (uint32_t i = 0; i < 8; i++)
            if (hll_raise(&h, (uint32_t)rng_below(&rng, HLL_REGISTERS), 1 + (i & 7)) == HLL_CORRUPT)
                break;
        if (!hll_make_dense(&h)) continue;
        assert_int_equal(h.len, HLL_DENSE_BYTES);
    }
    assert_true(whole > 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_sparse_is_dense),
        cmocka_unit_test(test_becomes_dense),
        cmocka_unit_test(test_foreign_runs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
