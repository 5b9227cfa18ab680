#include "engines/search/vector/codec.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "engines/search/vector/kernels.h"
#include "tests/lib/draws.h"
#include "tests/unit/engines/search/vector/vfix.h"

static const uint32_t dims[] = {1, 3, 64, 65, 96, 100, 192, 200, 384, 768, 960, 1536, 3072};

static void draw(struct rng *r, double *x, uint32_t dim, double *norm_out)
{
    double square = 0;
    for (uint32_t i = 0; i < dim; i++) {
        x[i] = (double)normal(r);
        square += x[i] * x[i];
    }
    *norm_out = sqrt(square);
}

/* The rotation preserves lengths and angles: it maps the unit vectors to unit vectors that are
 * still orthogonal. */
static void test_rotation(void **state)
{
    (void)state;
    const struct kernels *usable[KERNELS_MAX];
    uint32_t levels = kernels_usable(usable);
    for (uint32_t d = 0; d < COUNT_OF(dims); d++) {
        struct codec c;
        codec_init(&c, dims[d], 4, 5, usable[0]);
        float *a = calloc(c.width, sizeof *a), *b = calloc(c.width, sizeof *b);
        for (uint32_t i = 0; i < 8; i++) {
            double length = 0, product = 0;
            memset(a, 0, sizeof *a * c.width);
            memset(b, 0, sizeof *b * c.width);
            a[i * 7 % c.width] = b[(i * 7 + 1) % c.width] = 1;
            c.kernels->rotate(&c, a);
            c.kernels->rotate(&c, b);
            for (uint32_t at = 0; at < c.width; at++) {
                length += (double)(a[at] * a[at]);
                product += (double)(a[at] * b[at]);
                /* The rotation must spread a unit vector over all coordinates, because the codebook
                 * relies on that. */
                assert_true(fabs((double)a[at]) < 8 / sqrt(c.width));
            }
            assert_true(fabs(length - 1) < 1e-5);
            assert_true(fabs(product) < 1e-5);
            for (uint32_t level = 1; level < levels; level++) {
                memset(b, 0, sizeof *b * c.width);
                b[i * 7 % c.width] = 1;
                usable[level]->rotate(&c, b);
                assert_memory_equal(a, b, sizeof *a * c.width);
            }
        }
        codec_free(&c);
        free(a);
        free(b);
    }
}

/* Compares the rounding error with the least possible error for a normal variable at that many
 * levels. Above 4 bits the steps are uniform. */
static void test_error(void **state)
{
    (void)state;
    static const double least[] = {0,       0.3634,  0.1175,   0.03455, 0.00950,
                                   0.00349, 0.00104, 0.000095, 0.000095};
    enum { DIM = 384, ROUNDS = 60 };
    const struct kernels *usable[KERNELS_MAX];
    (void)kernels_usable(usable);
    struct rng r;
    rng_seed(&r, 9);
    for (uint8_t bits = 1; bits <= 8; bits++) {
        struct codec c;
        codec_init(&c, DIM, bits, 11, usable[0]);
        double x[DIM], norm, lost = 0;
        float y[DIM];
        uint8_t code[DIM];
        int8_t steps[DIM];
        for (uint32_t i = 0; i < ROUNDS; i++) {
            draw(&r, x, DIM, &norm);
            (void)codec_encode(&c, x, norm, y, code, &(float){0});
            (void)c.kernels->unpack(&c, code, steps);
            for (uint32_t at = 0; at < DIM; at++) {
                double d = (double)y[at] - steps[at] / (double)c.spread;
                lost += d * d / ROUNDS;
            }
        }
        /* The bounds leave a margin, because the levels are integers up to 63 and so not exactly
         * optimal. */
        assert_true(lost > 0.85 * least[bits]);
        assert_true(lost < 1.1 * least[bits]);
        codec_free(&c);
    }
}

/* Over many rotations, the estimates must be unbiased, and their typical error must be about
 * codec.error. */
static void test_estimate(void **state)
{
    (void)state;
    enum { DIM = 100 };
    const struct kernels *usable[KERNELS_MAX];
    (void)kernels_usable(usable);
    struct rng r;
    rng_seed(&r, 3);
    for (uint8_t bits = 1; bits <= 8; bits++) {
        double a[DIM], b[DIM], norm_a, norm_b, product = 0, sum = 0, squares = 0, error = 0;
        uint32_t seeds = draws_of(800);
        draw(&r, a, DIM, &norm_a);
        draw(&r, b, DIM, &norm_b);
        for (uint32_t i = 0; i < DIM; i++)
            product += a[i] * b[i];
        for (uint32_t seed = 0; seed < seeds; seed++) {
            struct codec c;
            struct probe p;
            float room[128], cosine, own;
            struct node *n = malloc(sizeof *n + 512);
            const struct node *nodes[] = {n};
            codec_init(&c, DIM, bits, seed, usable[0]);
            n->scale = codec_encode(&c, a, norm_a, room, n->code, &own);
            codec_probe(&c, b, norm_b, room, &p);
            c.kernels->cosines[c.bits](&c, &p, nodes, 1, &cosine);
            double d = (double)cosine - product / (norm_a * norm_b);
            sum += d;
            squares += d * d;
            error += (double)(own + p.error) / seeds;
            codec_free(&c);
            free(n);
        }
        double deviation = sqrt(squares / seeds);
        assert_true(fabs(sum / seeds) < 4 * deviation / sqrt(seeds));
        assert_true(deviation < 1.3 * sqrt(error));
        assert_true(deviation > 0.6 * sqrt(error));
    }
}

/* The kernels of every SIMD level give the same results as plain C. */
static void test_kernels(void **state)
{
    (void)state;
    enum { NODES = 9 };
    const struct kernels *usable[KERNELS_MAX];
    uint32_t levels = kernels_usable(usable);
    struct rng r;
    rng_seed(&r, 1);
    for (uint8_t bits = 1; bits <= 8; bits++)
        for (uint32_t d = 0; d < COUNT_OF(dims); d++) {
            struct codec c;
            struct probe p;
            codec_init(&c, dims[d], bits, 2, &kernels_plain);
            double *x = calloc(dims[d], sizeof *x), norm;
            float *room = calloc(c.width, sizeof *room);
            struct node *nodes[NODES];
            for (uint32_t i = 0; i < NODES; i++) {
                nodes[i] = malloc(sizeof *nodes[i] + c.bytes);
                draw(&r, x, dims[d], &norm);
                nodes[i]->scale = codec_encode(&c, x, norm, room, nodes[i]->code, &(float){0});
                /* Also test codes that no real vector gets: the extreme level in every position,
                 * and random levels. */
                for (uint32_t at = 0; bits > 0 && i < 3 && at < c.bytes; at++)
                    nodes[i]->code[at] = i == 0 ? 0xff : i == 1 ? 1 : (uint8_t)rng_next(&r) | 1;
            }
            draw(&r, x, dims[d], &norm);
            float *turned = calloc(c.width, sizeof *turned);
            codec_probe(&c, x, norm, turned, &p);
            float expected[NODES], found[NODES];
            int8_t *steps = malloc(2 * (size_t)c.width);
            kernels_plain.cosines[c.bits](&c, &p, (const void *)nodes, NODES, expected);
            for (uint32_t level = 0; level + 1 < levels; level++) {
                usable[level]->cosines[c.bits](&c, &p, (const void *)nodes, NODES, found);
                assert_memory_equal(found, expected, sizeof found);
                for (uint32_t i = 0; bits > 0 && i < NODES; i++) {
                    int32_t sum = usable[level]->unpack(&c, nodes[i]->code, steps);
                    assert_int_equal(sum,
                                     kernels_plain.unpack(&c, nodes[i]->code, steps + c.width));
                    assert_memory_equal(steps, steps + c.width, c.width);
                }
                struct sums a = {0}, b = {0};
                for (uint32_t i = 0; i < dims[d]; i++)
                    room[i] = normal(&r);
                for (uint32_t apart = 0; apart < 2; apart++) {
                    usable[level]->sums(x, room, dims[d], apart != 0, &a);
                    kernels_plain.sums(x, room, dims[d], apart != 0, &b);
                    assert_memory_equal(&a, &b, sizeof a);
                    uint32_t lanes = dims[d] / 16 * 8;
                    assert_true(usable[level]->floats(room, room + lanes, lanes, apart != 0) ==
                                plain_floats(room, room + lanes, lanes, apart != 0));
                }
            }
            for (uint32_t i = 0; i < NODES; i++)
                free(nodes[i]);
            free(steps);
            free(turned);
            free(room);
            free(x);
            codec_free(&c);
        }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_rotation),
        cmocka_unit_test(test_error),
        cmocka_unit_test(test_estimate),
        cmocka_unit_test(test_kernels),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
