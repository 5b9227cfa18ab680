#include "tests/unit/engines/search/vector/vfix.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "shard/base/mem.h"

static const struct vector_opts small = {
    .dim = 4, .metric = VECTOR_COSINE, .bits = 8, .m = 16, .ef_construction = 200, .seed = 1};

static void put(struct vfix *f, uint32_t doc, float a, float b, float c, float d)
{
    float *row = f->rows + (size_t)doc * 4;
    row[0] = a;
    row[1] = b;
    row[2] = c;
    row[3] = d;
    vfix_put(f, doc);
}

static void expect(struct vfix *f, const float query[4], uint32_t k, uint32_t count,
                   const struct vector_hit *expected)
{
    struct vector_hit hits[8];
    struct vector_query q = vfix_query(f, query, k);
    assert_int_equal(vfix_search(f, &q, 0, hits, 8), count);
    for (uint32_t i = 0; i < count; i++) {
        assert_int_equal(hits[i].doc, expected[i].doc);
        assert_true(fabsf(hits[i].distance - expected[i].distance) < 1e-5f);
    }
}

static void test_metrics(void **state)
{
    (void)state;
    static const struct vector_hit expected[][4] = {
        [VECTOR_COSINE] = {{3, 0}, {7, 1 - 0.70710678f}, {5, 1}, {9, 2}},
        [VECTOR_L2] = {{7, 1}, {5, 2}, {3, 4}, {9, 9}},
        [VECTOR_IP] = {{3, -2}, {7, 0}, {5, 1}, {9, 3}},
    };
    for (enum vector_metric metric = VECTOR_COSINE; metric <= VECTOR_IP; metric++)
        for (uint8_t bits = 0; bits <= 8; bits++) {
            struct vfix f;
            struct vector_opts opts = small;
            opts.metric = metric;
            opts.bits = bits;
            vfix_open(&f, &opts, 10);
            put(&f, 3, 3, 0, 0, 0);
            put(&f, 5, 0, 0, 1, 0);
            put(&f, 7, 1, 0, 0, 1);
            put(&f, 9, -2, 0, 0, 0);
            expect(&f, (float[]){1, 0, 0, 0}, 4, 4, expected[metric]);
            expect(&f, (float[]){1, 0, 0, 0}, 2, 2, expected[metric]);
            vfix_close(&f);
        }
}

/* A document has only its latest vector, and a removed document is not found. */
static void test_replaced_and_removed(void **state)
{
    (void)state;
    struct vfix f;
    vfix_open(&f, &small, 10);
    put(&f, 1, 1, 0, 0, 0);
    put(&f, 2, 0, 1, 0, 0);
    put(&f, 1, 0, 0, 1, 0);
    assert_int_equal(vectors_count(f.v), 2);
    expect(&f, (float[]){0, 0, 1, 0}, 5, 2, (struct vector_hit[]){{1, 0}, {2, 1}});
    vfix_remove(&f, 1);
    vfix_remove(&f, 1);
    vfix_remove(&f, 8);
    assert_int_equal(vectors_count(f.v), 1);
    expect(&f, (float[]){0, 0, 1, 0}, 5, 1, (struct vector_hit[]){{2, 1}});
    vfix_remove(&f, 2);
    expect(&f, (float[]){0, 0, 1, 0}, 5, 0, NULL);
    vfix_close(&f);
}

/* A zero vector has no direction, so it counts as orthogonal to every vector, as a query and as a
 * document. */
static void test_zeros(void **state)
{
    (void)state;
    struct vfix f;
    vfix_open(&f, &small, 10);
    put(&f, 1, 0, 0, 0, 0);
    put(&f, 2, 1, 0, 0, 0);
    put(&f, 3, 1, 1, 0, 0);
    expect(&f, (float[]){1, 0, 0, 0}, 3, 3,
           (struct vector_hit[]){{2, 0}, {3, 1 - 0.70710678f}, {1, 1}});
    expect(&f, (float[]){0, 0, 0, 0}, 3, 3, (struct vector_hit[]){{1, 1}, {2, 1}, {3, 1}});
    vfix_close(&f);
}

static void test_refused(void **state)
{
    (void)state;
    struct vectors *v = vectors_new(&small);
    float x[5] = {1, 2, 3, 4, 5};
    struct vector_search *s;
    assert_int_equal(vectors_put(v, 1, bytes_view(x, 16)), RC_OK);
    assert_int_equal(vectors_put(v, 1, bytes_view(x, 20)), RC_INVALID);
    assert_int_equal(vectors_put(v, 1, bytes_view(x, 0)), RC_INVALID);
    x[2] = NAN;
    assert_int_equal(vectors_put(v, 1, bytes_view(x, 16)), RC_INVALID);
    struct vector_query q = {.blob = bytes_view(x, 16), .k = 1};
    assert_int_equal(vector_search_new(v, &q, &s), RC_INVALID);
    x[2] = -INFINITY;
    assert_int_equal(vectors_put(v, 2, bytes_view(x, 16)), RC_INVALID);
    assert_int_equal(vectors_count(v), 1);
    vectors_free(v);
}

/* A put that runs out of memory reports it, and the document keeps its old vector. */
static void test_no_memory(void **state)
{
    (void)state;
    struct vfix f;
    vfix_open(&f, &small, 3000);
    uint32_t failed = 0;
    for (uint32_t doc = 0; doc < 3000; doc += 7) {
        put(&f, doc, 1, 0, 0, (float)doc);
        for (uint32_t nth = 1; nth < 6; nth++) {
            float x[4] = {0, 1, 0, 0};
            mem_fault_arm(nth);
            enum rc rc = vectors_put(f.v, doc + 1, bytes_view(x, sizeof x));
            bool fired = mem_fault_disarm();
            assert_int_equal(rc, fired ? RC_NOMEM : RC_OK);
            failed += fired;
            vectors_remove(f.v, doc + 1);
        }
        assert_int_equal(vectors_count(f.v), doc / 7 + 1);
    }
    assert_true(failed >= 429);
    struct vector_hit hit;
    struct vector_query q = vfix_query(&f, f.rows, 1);
    assert_int_equal(vfix_search(&f, &q, 0, &hit, 1), 1);
    assert_int_equal(hit.doc, 0);
    vfix_close(&f);
}

/* Gives the same numbers in each supported element type. */
static void test_types(void **state)
{
    (void)state;
    static const double f64[] = {1, -2, 0, 3};
    static const float f32[] = {1, -2, 0, 3};
    static const uint16_t f16[] = {0x3c00, 0xc000, 0, 0x4200}, bf16[] = {0x3f80, 0xc000, 0, 0x4040};
    static const int8_t i8[] = {1, -2, 0, 3};
    static const uint8_t u8[] = {1, 2, 0, 3};
    static const void *const blobs[] = {f32, f64, f16, bf16, i8, u8};
    static const uint8_t bytes[] = {4, 8, 2, 2, 1, 1};
    for (enum vector_type type = VECTOR_FLOAT32; type <= VECTOR_UINT8; type++) {
        struct vector_opts opts = small;
        opts.type = type;
        opts.metric = VECTOR_IP;
        opts.bits = 0;
        struct vectors *v = vectors_new(&opts);
        struct bytes blob = bytes_view(blobs[type], 4u * bytes[type]);
        assert_int_equal(vectors_put(v, 1, blob), RC_OK);
        struct vector_query q = {.blob = blob, .k = 1};
        struct vector_search *s;
        uint32_t count;
        assert_int_equal(vector_search_new(v, &q, &s), RC_OK);
        assert_false(vector_search_step(s, UINT32_MAX));
        const struct vector_hit *hits = vector_search_hits(s, &count);
        assert_int_equal(count, 1);
        assert_true(fabsf(hits[0].distance + 13) < 1e-4f);
        vector_search_free(s);
        vectors_free(v);
    }
}

static struct bytes unreadable(void *ctx, uint32_t doc)
{
    (void)ctx, (void)doc;
    return bytes_view(NULL, 0);
}

static void same_without_codes(struct vfix *f, struct vector_query q)
{
    struct vector_hit with[10], without[10];
    uint32_t count = vfix_search(f, &q, UINT32_MAX, with, 10);
    q.has_cheap_blobs = true;
    assert_int_equal(vfix_search(f, &q, 1, without, 10), count);
    assert_memory_equal(with, without, count * sizeof *with);
}

/* A filter that passes hardly more than k vectors is searched without codes, unless a vector cannot
 * be read. */
static void test_narrow_filters(void **state)
{
    (void)state;
    struct rng rng;
    struct vfix f;
    rng_seed(&rng, 7);
    vfix_open(&f, &(struct vector_opts){.dim = 64, .metric = VECTOR_COSINE, .bits = 4}, 641);
    for (uint32_t doc = 0; doc <= 640; doc++) {
        vfix_draw(&f, doc, &rng, NULL, 1);
        if (doc < 640 && doc % 7 != 0) vfix_put(&f, doc);
    }
    uint64_t only[10] = {0};
    struct vector_query q = vfix_query(&f, f.rows + 640 * 64, 10), blind;
    q.only = only;
    q.docs_max = 640;
    for (uint32_t doc = 1; doc < 640; doc += 17, q.only_count++) {
        blind = q;
        blind.blob_of = unreadable;
        same_without_codes(&f, q);
        same_without_codes(&f, blind);
        only[doc / 64] |= UINT64_C(1) << doc % 64;
    }
    vfix_close(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_metrics),        cmocka_unit_test(test_replaced_and_removed),
        cmocka_unit_test(test_zeros),          cmocka_unit_test(test_refused),
        cmocka_unit_test(test_types),          cmocka_unit_test(test_no_memory),
        cmocka_unit_test(test_narrow_filters),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
