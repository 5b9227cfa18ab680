/* Compares the bit operations on strings with a reference that handles one bit at a time. */
#include "shard/ds/bits.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/base/rng.h"

#define BYTES_MAX 9000u /* This is more than two blocks of bits_combine(). */

static bool bit_at(struct bytes s, uint64_t at)
{
    return at / 8 < s.len && (s.data[at / 8] >> (7 - at % 8) & 1);
}

/* Generates bytes that are mostly all zeros or all ones, so that a search for a bit runs far. */
static struct bytes draw(struct rng *rng, uint8_t *room, size_t len)
{
    uint8_t fill = rng_below(rng, 2) ? 0xff : 0;
    for (size_t i = 0; i < len; i++)
        room[i] = rng_below(rng, 20) == 0 ? (uint8_t)rng_next(rng) : fill;
    return bytes_view(room, len);
}

static void test_count_and_find(void **state)
{
    (void)state;
    struct rng rng;
    uint8_t room[100];
    rng_seed(&rng, 1);
    for (uint32_t round = 0; round < 20000; round++) {
        struct bytes s = draw(&rng, room, rng_below(&rng, sizeof room) + 1);
        uint64_t bits = s.len * 8, from = rng_below(&rng, bits),
                 to = from + rng_below(&rng, bits - from + 1);
        uint64_t count = 0, first[2] = {BITS_NONE, BITS_NONE};
        for (uint64_t at = from; at < to; at++) {
            bool bit = bit_at(s, at);
            count += bit;
            if (first[bit] == BITS_NONE) first[bit] = at;
        }
        assert_int_equal(bits_count(s, from, to), count);
        assert_true(bits_find(s, false, from, to) == first[0]);
        assert_true(bits_find(s, true, from, to) == first[1]);
    }
    assert_int_equal(bits_count(bytes_view("", 0), 0, 0), 0);
    assert_true(bits_find(bytes_view("", 0), true, 0, 0) == BITS_NONE);
}

static void test_numbers(void **state)
{
    (void)state;
    struct rng rng;
    uint8_t room[24], before[sizeof room];
    rng_seed(&rng, 2);
    for (uint32_t round = 0; round < 50000; round++) {
        struct bytes s = draw(&rng, room, sizeof room);
        uint32_t width = (uint32_t)rng_below(&rng, 64) + 1;
        uint64_t at = rng_below(&rng, sizeof room * 8 + 20), want = 0;
        for (uint32_t i = 0; i < width; i++)
            want = want << 1 | bit_at(s, at + i);
        assert_true(bits_get(s, at, width) == want);
        if (at + width > sizeof room * 8) continue;
        memcpy(before, room, sizeof room);
        uint64_t value = rng_next(&rng) >> (64 - width);
        bits_put(room, at, width, value);
        assert_true(bits_get(s, at, width) == value);
        bits_put(room, at, width, want);
        assert_memory_equal(room, before, sizeof room);
    }
}

static bool combined(enum bits_op op, const bool *bit, uint32_t count)
{
    uint32_t set = 0;
    for (uint32_t k = 0; k < count; k++)
        set += bit[k];
    bool others = set > bit[0];
    switch (op) {
    case BITS_AND:
        return set == count;
    case BITS_OR:
        return set > 0;
    case BITS_XOR:
        return set & 1;
    case BITS_NOT:
        return !bit[0];
    case BITS_DIFF:
        return bit[0] && !others;
    case BITS_DIFF1:
        return !bit[0] && others;
    case BITS_ANDOR:
        return bit[0] && others;
    case BITS_ONE:
        return set == 1;
    }
    return false;
}

static void test_combine(void **state)
{
    (void)state;
    static uint8_t room[5][BYTES_MAX], out[BYTES_MAX];
    struct rng rng;
    rng_seed(&rng, 3);
    for (uint32_t round = 0; round < 400; round++) {
        enum bits_op op = (enum bits_op)(round % 8);
        uint32_t count = op == BITS_NOT ? 1 : 2 + (uint32_t)rng_below(&rng, 4);
        struct bytes from[5], spent[5];
        size_t longest = 0, most = round % 25 == 0 ? BYTES_MAX : 100;
        for (uint32_t k = 0; k < count; k++) {
            spent[k] = from[k] = draw(&rng, room[k], rng_below(&rng, most + 1));
            if (from[k].len > longest) longest = from[k].len;
        }
        bits_combine(op, spent, count, out, longest);
        for (uint64_t at = 0; at < longest * 8; at++) {
            bool bit[5];
            for (uint32_t k = 0; k < count; k++)
                bit[k] = bit_at(from[k], at);
            assert_int_equal(bit_at(bytes_view(out, longest), at), combined(op, bit, count));
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_count_and_find),
        cmocka_unit_test(test_numbers),
        cmocka_unit_test(test_combine),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
