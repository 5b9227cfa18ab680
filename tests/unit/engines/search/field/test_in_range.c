/* Tests each range kernel that this processor can run, against plain comparisons. */
#include "engines/search/field/in_range.h"

#include <float.h>
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/base/attr.h"
#include "shard/base/rng.h"

static double draw(struct rng *rng)
{
    static const double some[] = {NAN, -INFINITY,       -DBL_MAX, -1,      -0.0, 0, DBL_TRUE_MIN, 1,
                                  2,   1 + DBL_EPSILON, DBL_MAX,  INFINITY};
    return some[rng_below(rng, COUNT_OF(some))];
}

static void test_kernels(void **state)
{
    (void)state;
    struct rng rng;
    range_kernel *kernels[RANGE_KERNELS_MAX];
    uint32_t count = range_kernels_usable(kernels);
    rng_seed(&rng, 1);
    for (uint32_t round = 0; round < 2000; round++) {
        double room[64 + 8], *values = room + round % 8, min = draw(&rng), max = draw(&rng);
        uint64_t expected = 0;
        for (uint32_t i = 0; i < 64; i++) {
            values[i] = draw(&rng);
            expected |= (uint64_t)(values[i] >= min && values[i] <= max) << i;
        }
        for (uint32_t i = 0; i < count; i++)
            assert_int_equal(kernels[i](values, min, max), expected);
    }
}

static void test_spread(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 2);
    assert_int_equal(spread_plain(0xfd, 0x8110), 0x8010);
    for (uint32_t round = 0; round < 2000; round++) {
        uint64_t bits = round % 9 == 0 ? UINT64_MAX : rng_next(&rng), places = rng_next(&rng)
                                                                               << round % 64;
        assert_int_equal(spread_kernel_best()(bits, places), spread_plain(bits, places));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_kernels),
                                       cmocka_unit_test(test_spread)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
