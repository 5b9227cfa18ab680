/* Tests geo areas: the score ranges computed for an area must cover every point in it, anywhere on
 * earth. tests/compat compares distances and texts with redis-server's. */
#include "shard/ds/geo.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shard/base/rng.h"

static double between(struct rng *rng, double low, double high)
{
    return low + (high - low) * ((double)rng_below(rng, 1u << 30) / (1u << 30));
}

/* Picks a random point, with extra weight on the date line, the poles and one fixed spot. */
static struct geo_point draw_place(struct rng *rng)
{
    struct geo_point p = {between(rng, -GEO_LON_MAX, GEO_LON_MAX),
                          between(rng, -GEO_LAT_MAX, GEO_LAT_MAX)};
    switch (rng_below(rng, 6)) {
    case 0:
        p.lon = copysign(GEO_LON_MAX - between(rng, 0, 0.01), p.lon);
        break;
    case 1:
        p.lon = copysign(GEO_LON_MAX, p.lon);
        break;
    case 2:
        p.lat = copysign(GEO_LAT_MAX - between(rng, 0, 0.1), p.lat);
        break;
    case 3:
        p.lat = copysign(GEO_LAT_MAX, p.lat);
        break;
    case 4:
        p = (struct geo_point){between(rng, 13, 13.1), between(rng, 38, 38.1)};
        break;
    }
    return p;
}

static double draw_length(struct rng *rng)
{
    return pow(10, between(rng, 0, 7.5)); /* The length is up to the earth's circumference. */
}

static void draw_area(struct rng *rng, struct geo_area *a, struct geo_point corners[8])
{
    *a = (struct geo_area){.shape = (enum geo_shape)rng_below(rng, 3),
                           .center = draw_place(rng),
                           .radius_m = draw_length(rng),
                           .width_m = draw_length(rng),
                           .height_m = draw_length(rng),
                           .corners = corners,
                           .corners_count = 3 + (uint32_t)rng_below(rng, 6)};
    for (uint32_t i = 0; i < a->corners_count; i++)
        corners[i] = draw_place(rng);
    if (a->shape == GEO_POLYGON) geo_center(a);
}

static void test_ranges_hold_all(void **state)
{
    (void)state;
    struct rng rng;
    struct geo_area a;
    struct geo_point corners[8];
    struct geo_range r[GEO_RANGES_MAX];
    uint32_t found = 0;
    rng_seed(&rng, 1);
    for (uint32_t round = 0; round < 3000; round++) {
        draw_area(&rng, &a, corners);
        uint32_t n = geo_ranges(&a, r);
        assert_true(n <= GEO_RANGES_MAX);
        for (uint32_t i = 0; i < n; i++) {
            assert_true(r[i].first < r[i].end);
            assert_true(i == 0 || r[i - 1].end < r[i].first);
        }
        for (uint32_t i = 0; i < 200; i++) {
            double distance, score = geo_score(draw_place(&rng));
            if (!geo_has(&a, geo_place(score), &distance)) continue;
            uint32_t k = 0;
            while (k < n && !(score >= r[k].first && score < r[k].end))
                k++;
            assert_true(k < n);
            found++;
        }
    }
    assert_true(found > 10000);
}

/* The score ranges that are searched must cover little more than the area itself. */
static void test_ranges_are_narrow(void **state)
{
    (void)state;
    struct geo_area a = {.shape = GEO_CIRCLE, .center = {13.4, 52.5}, .radius_m = 1000};
    struct geo_range r[GEO_RANGES_MAX];
    uint32_t n = geo_ranges(&a, r);
    double cells = 0, cell_m2 = 40e6 * cos(52.5 / 180 * M_PI) / 0x1p26 *
                                (40e6 / 360 * 2 * GEO_LAT_MAX / 0x1p26);
    for (uint32_t i = 0; i < n; i++)
        cells += r[i].end - r[i].first;
    assert_true(cells * cell_m2 < 4 * M_PI * 1e6);
}

static void test_there_and_back(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 2);
    for (uint32_t i = 0; i < 100000; i++) {
        struct geo_point p = draw_place(&rng), q = geo_place(geo_score(p));
        assert_true(geo_is_valid(q));
        assert_true(geo_distance_m(p, q) < 1);
    }
    static const double odd[] = {-1, -1e300, 1e300, 0x1p63, 0x1p64, -INFINITY, INFINITY, 0.5};
    for (size_t i = 0; i < sizeof odd / sizeof *odd; i++)
        assert_true(geo_is_valid(geo_place(odd[i])));
    assert_false(geo_is_valid((struct geo_point){180.0001, 0}));
    assert_false(geo_is_valid((struct geo_point){0, -85.0512}));
    assert_false(geo_is_valid((struct geo_point){NAN, 0}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_ranges_hold_all),
        cmocka_unit_test(test_ranges_are_narrow),
        cmocka_unit_test(test_there_and_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
