/* Tests vectors that their quantized codes alone cannot tell apart: far from the origin, in tight
 * groups, near copies, or of very different lengths. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/vector/graph.h"
#include "tests/lib/draws.h"
#include "tests/unit/engines/search/vector/vfix.h"

enum { QUERIES = 30, GROUPS_MAX = 40 };

struct shape {
    const char *name;
    enum vector_metric metric;
    uint32_t dim;
    uint8_t bits;
    uint32_t groups;
    /* the distance of all vectors from the origin, between groups, and within a group */
    float offset, apart, noise;
    float lengths; /* the standard deviation of the logarithm of the lengths */
    bool needs_floats;
};

static const struct shape shapes[] = {
    {"one town", VECTOR_L2, 2, 0, 1, 48, 0, 0.1f, 0, false},
    {"towns, in codes", VECTOR_L2, 2, 8, 5, 48, 10, 0.01f, 0, true},
    {"far from the origin", VECTOR_L2, 16, 4, 40, 1000, 1, 0.6f, 0, false},
    {"a narrow cone", VECTOR_COSINE, 64, 4, 40, 30, 1, 0.6f, 0, false},
    {"products in a cone", VECTOR_IP, 64, 4, 40, 5, 1, 0.6f, 0, false},
    {"near copies", VECTOR_COSINE, 64, 4, 6, 0, 1, 0.05f, 0, true},
    {"nearer copies", VECTOR_COSINE, 64, 8, 6, 0, 1, 0.0005f, 0, true},
    {"near copies by L2", VECTOR_L2, 64, 4, 6, 0, 1, 0.001f, 0, true},
    {"many lengths", VECTOR_IP, 32, 8, 1, 0, 0, 1, 0.7f, false},
    {"many lengths, in groups", VECTOR_IP, 64, 4, 40, 0, 1, 0.6f, 1.5f, false},
};

/* The rows after the first `docs` are queries. */
static void draw(struct vfix *f, const struct shape *s, uint32_t docs, bool flat)
{
    struct vector_opts opts = {.dim = s->dim,
                               .metric = s->metric,
                               .bits = s->bits,
                               .flat = flat,
                               .m = 16,
                               .ef_construction = 100,
                               .seed = 3,
                               .samples_recall = true};
    static float centers[GROUPS_MAX * 64];
    struct rng r;
    rng_seed(&r, s->dim);
    vfix_open(f, &opts, docs + QUERIES);
    f->v->few = 100;
    for (uint32_t i = 0; i < s->groups * s->dim; i++)
        centers[i] = s->offset + s->apart * normal(&r);
    for (uint32_t doc = 0; doc < docs + QUERIES; doc++) {
        vfix_draw(f, doc, &r, centers + rng_below(&r, s->groups) * s->dim, s->noise);
        float length = expf(s->lengths * normal(&r));
        for (uint32_t i = 0; i < s->dim; i++)
            f->rows[(size_t)doc * s->dim + i] *= length;
        if (doc < docs) vfix_put(f, doc);
    }
    vfix_settle(f);
}

static double recall(struct vfix *f, uint32_t ef)
{
    uint32_t right = 0;
    for (uint32_t i = f->docs_max - QUERIES; i < f->docs_max; i++) {
        struct vector_hit hits[10];
        const float *query = f->rows + (size_t)i * f->opts.dim;
        struct vector_query q = vfix_query(f, query, 10);
        q.ef = ef;
        right += vfix_right(f, query, NULL, 10, hits, vfix_search(f, &q, 20, hits, 10));
    }
    return right / (10.0 * QUERIES);
}

static void test_flat_is_exact(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < COUNT_OF(shapes) * 3; i++) {
        struct vfix f;
        struct shape s = shapes[i / 3];
        s.bits = i % 3 == 0 ? s.bits : i % 3 == 1 ? 1 : 0;
        draw(&f, &s, draws_usual_or_full(1200, 6000), true);
        if (recall(&f, 0) < 1) fail_msg("%s, %u bits: %.3f", s.name, s.bits, recall(&f, 0));
        assert_int_equal(f.v->with_floats, 0);
        vfix_close(&f);
    }
}

static void test_graph_finds_them(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < COUNT_OF(shapes); i++) {
        struct vfix f;
        uint32_t docs = draws_usual_or_full(1500, 20000);
        draw(&f, &shapes[i], docs, false);
        /* On a small set, the default ef would make the search scan all vectors instead of using
         * the graph. */
        double found = recall(&f, docs < 2000 ? 24 : 0);
        print_message("%s: %.3f, sampled %.3f, %u with floats\n", shapes[i].name, found,
                      vectors_recall(f.v), f.v->with_floats);
        assert_true(found > 0.85);
        assert_true(vectors_recall(f.v) > 0.85);
        assert_true(shapes[i].needs_floats ? f.v->with_floats > docs / 2
                                           : f.v->with_floats < docs / 4);
        for (uint32_t doc = 0; doc < docs; doc += 3)
            vfix_remove(&f, doc);
        vfix_settle(&f);
        assert_true(recall(&f, 0) > 0.85);
        vfix_close(&f);
    }
}

static void draw_bad_graph(struct vfix *f, uint32_t ef)
{
    struct rng r;
    struct vector_opts opts = {
        .dim = 64, .bits = 8, .m = 2, .ef_construction = 4, .ef = ef, .samples_recall = true};
    rng_seed(&r, 1);
    vfix_open(f, &opts, 3000 + QUERIES);
    for (uint32_t doc = 0; doc < f->docs_max; doc++) {
        vfix_draw(f, doc, &r, NULL, 1);
        if (doc < 3000) vfix_put(f, doc);
        if (doc == 100) assert_true(vectors_recall(f->v) == 1);
    }
    vfix_settle(f);
}

/* The recall that the index estimates by sampling also reveals a bad graph. */
static void test_sampled_recall(void **state)
{
    (void)state;
    struct vfix f;
    draw_bad_graph(&f, 11);
    assert_true(vectors_recall(f.v) < 0.5);
    assert_true(fabs(vectors_recall(f.v) - recall(&f, 11)) < 0.2);
    vfix_close(&f);
}

static void test_the_default_ef_follows_the_sample(void **state)
{
    (void)state;
    struct vfix f;
    draw_bad_graph(&f, 0);
    assert_true(recall(&f, EF_MIN) < 0.8);
    assert_true(recall(&f, 0) > 0.9);
    vfix_close(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_flat_is_exact),
                                       cmocka_unit_test(test_graph_finds_them),
                                       cmocka_unit_test(test_sampled_recall),
                                       cmocka_unit_test(test_the_default_ef_follows_the_sample)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
