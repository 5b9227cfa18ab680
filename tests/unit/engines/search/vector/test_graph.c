#include "tests/unit/engines/search/vector/vfix.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "tests/lib/draws.h"

static struct vector_opts opts_of(uint32_t dim, enum vector_metric metric, uint8_t bits)
{
    return (struct vector_opts){
        .dim = dim, .metric = metric, .bits = bits, .m = 8, .ef_construction = 60, .seed = 7};
}

/* Adds vectors that cluster around some centers, as text embeddings do. */
static void fill(struct vfix *f, struct rng *r, uint32_t from, uint32_t to, uint32_t centers)
{
    uint32_t dim = f->opts.dim;
    float *center = calloc((size_t)centers * dim, sizeof *center);
    for (uint32_t i = 0; i < centers * dim; i++)
        center[i] = normal(r);
    for (uint32_t doc = from; doc < to; doc++) {
        vfix_draw(f, doc, r, center + rng_below(r, centers) * dim, 0.6f);
        vfix_put(f, doc);
    }
    free(center);
}

static uint32_t unreached(struct vectors *v)
{
    struct seen seen = {0};
    uint32_t *open = calloc(store_end(&v->store), sizeof *open), count = 1, links_count, lost = 0;
    seen_clear(&seen, v);
    open[0] = v->graph->entry;
    (void)seen_add(&seen, v->graph->entry);
    while (count > 0) {
        const node_link *links = links_of(v, store_node(&v->store, open[--count]), 0, &links_count);
        for (uint32_t i = 0; i < links_count; i++)
            if (!seen_add(&seen, links[i])) open[count++] = links[i];
    }
    for (uint32_t id = 0; (id = store_next(&v->store, id)) != NO_NODE; id++)
        lost += store_node(&v->store, id)->state == NODE_LINKED && !seen_has(&seen, id);
    seen_free(&seen);
    free(open);
    return lost;
}

/* Checks that few nodes of the graph are unreachable at any time, and none after a full repair. */
static void expect_reached(struct vfix *f)
{
    assert_in_range(unreached(f->v), 0, f->v->graph->linked / 500);
    f->v->graph->unproven = f->v->graph->linked;
    vfix_settle(f);
    assert_int_equal(unreached(f->v), 0);
}

static double recall(struct vfix *f, struct rng *r, uint32_t queries, const uint64_t *only,
                     uint32_t only_count)
{
    struct vector_hit hits[10];
    uint32_t right = 0, all = 0;
    for (uint32_t i = 0; i < queries; i++) {
        uint32_t doc;
        do
            doc = (uint32_t)rng_below(r, f->docs_max);
        while (!f->has[doc]);
        float *query = calloc(f->opts.dim, sizeof *query);
        for (uint32_t at = 0; at < f->opts.dim; at++)
            query[at] = f->rows[(size_t)doc * f->opts.dim + at] + 0.3f * normal(r);
        struct vector_query q = vfix_query(f, query, 10);
        q.only = only;
        q.docs_max = f->docs_max;
        q.only_count = only_count;
        uint32_t count = vfix_search(f, &q, i % 2 == 0 ? UINT32_MAX : 5, hits, 10);
        right += vfix_right(f, query, only, 10, hits, count);
        all += count;
        free(query);
    }
    return (double)right / all;
}

static void test_recall(void **state)
{
    (void)state;
    struct rng r;
    rng_seed(&r, 1);
    for (enum vector_metric metric = VECTOR_COSINE; metric <= VECTOR_IP; metric++) {
        struct vfix f;
        struct vector_opts opts = opts_of(64, metric, 4);
        vfix_open(&f, &opts, 2300);
        fill(&f, &r, 0, 2300, 20);
        vfix_settle(&f);
        assert_int_equal(f.v->graph->linked, 2300);
        expect_reached(&f);
        double found = recall(&f, &r, 50, NULL, 0);
        print_message("metric %d: %.3f\n", metric, found);
        assert_true(found > 0.95);
        vfix_close(&f);
    }
}

/* Tests recall for combinations of bits, metrics and dimensions. The usual run tests only a few of
 * them. */
static void test_recall_widely(void **state)
{
    (void)state;
    static const uint32_t dims[] = {3, 64, 96, 100, 200, 384, 768, 960, 1536};
    struct rng r;
    rng_seed(&r, 6);
    uint32_t all = COUNT_OF(dims) * 9 * 3, some = getenv("MOON_TEST_FULL") != NULL ? 1 : 31;
    for (uint32_t i = 0; i < all; i += some) {
        struct vfix f;
        struct vector_opts opts =
            opts_of(dims[i / 27], (enum vector_metric)(i % 3), (uint8_t)(i / 3 % 9));
        vfix_open(&f, &opts, 600);
        f.v->few = 20;
        fill(&f, &r, 0, 600, 10);
        vfix_settle(&f);
        double found = recall(&f, &r, 10, NULL, 0);
        if (found < 0.95)
            print_message("dim %u, metric %u, %u bits: %.3f\n", opts.dim, opts.metric, opts.bits,
                          found);
        assert_true(found > (opts.bits == 1 ? 0.7 : 0.9));
        vfix_close(&f);
    }
}

/* Tests filters that correlate with the query: they admit only vectors far from it, or only vectors
 * near it. */
static void test_filters(void **state)
{
    (void)state;
    struct vfix f;
    struct rng r;
    rng_seed(&r, 2);
    struct vector_opts opts = opts_of(64, VECTOR_COSINE, 4);
    enum { DOCS = 4000, WORDS = DOCS / 64 + 1 };
    vfix_open(&f, &opts, DOCS);
    fill(&f, &r, 0, DOCS, 20);
    vfix_settle(&f);
    uint32_t right = 0;
    /* the percentages of documents that the filter admits */
    static const uint8_t shares[] = {1, 10, 30, 60, 95};
    for (uint32_t i = 0; i < COUNT_OF(shares) * 3; i++) {
        uint32_t share = shares[i / 3], kind = i % 3, want = DOCS * share / 100;
        uint64_t only[WORDS] = {0};
        struct vector_hit *all = calloc(DOCS, sizeof *all), hits[10];
        float query[64];
        memcpy(query, f.rows + rng_below(&r, DOCS) * 64, sizeof query);
        assert_int_equal(vfix_exact(&f, query, NULL, all, DOCS), DOCS);
        for (uint32_t at = 0; at < want; at++) {
            uint32_t place = kind == 0 ? at : kind == 1 ? DOCS - 1 - at : at * 100 / share;
            only[all[place].doc / 64] |= 1ull << all[place].doc % 64;
        }
        struct vector_query q = vfix_query(&f, query, 10);
        q.only = only;
        q.docs_max = DOCS;
        q.only_count = want;
        /* With a larger ef the search would scan all vectors instead of using the graph. */
        q.ef = 32;
        uint32_t count = vfix_search(&f, &q, 10, hits, 10);
        for (uint32_t at = 0; at < count; at++)
            assert_true((only[hits[at].doc / 64] >> hits[at].doc % 64 & 1) != 0);
        right += vfix_right(&f, query, only, 10, hits, count);
        free(all);
    }
    print_message("filtered: %u of 150\n", right);
    assert_true(right >= 135);
    /* The filter admits one document in nine, and the beam is so narrow that the cheapest plan is
     * to hop over the rejected nodes. */
    f.v->few = 100;
    uint64_t ninth[WORDS] = {0};
    for (uint32_t doc = 0; doc < DOCS; doc += 9)
        ninth[doc / 64] |= 1ull << doc % 64;
    right = 0;
    for (uint32_t i = 0; i < 50; i++) {
        struct vector_hit hits[2];
        const float *query = f.rows + rng_below(&r, DOCS) * 64;
        struct vector_query q = vfix_query(&f, query, 2);
        q.only = ninth;
        q.docs_max = DOCS;
        q.only_count = DOCS / 9 + 1;
        q.ef = 2;
        uint32_t count = vfix_search(&f, &q, 10, hits, 2);
        assert_true(hits[0].doc % 9 == 0 && hits[1].doc % 9 == 0);
        right += vfix_right(&f, query, ninth, 2, hits, count);
    }
    print_message("hopping: %u of 100\n", right);
    assert_true(right >= 70);
    vfix_close(&f);
}

static void test_radius(void **state)
{
    (void)state;
    struct rng r;
    rng_seed(&r, 3);
    for (enum vector_metric metric = VECTOR_COSINE; metric <= VECTOR_L2; metric++) {
        struct vfix f;
        struct vector_opts opts = opts_of(64, metric, 4);
        enum { DOCS = 2500 };
        vfix_open(&f, &opts, DOCS);
        fill(&f, &r, 0, DOCS, 100);
        vfix_settle(&f);
        static struct vector_hit exact[DOCS], hits[DOCS];
        uint32_t right = 0, all = 0;
        for (uint32_t i = 0; i < 20; i++) {
            const float *query = f.rows + rng_below(&r, DOCS) * 64;
            assert_int_equal(vfix_exact(&f, query, NULL, exact, DOCS), DOCS);
            uint32_t within = 1 + (uint32_t)rng_below(&r, 60);
            struct vector_query q = vfix_query(&f, query, 0);
            q.radius = (exact[within - 1].distance + exact[within].distance) / 2;
            uint32_t count = vfix_search(&f, &q, 10, hits, within);
            for (uint32_t at = 0; at < count; at++)
                assert_true(hits[at].distance <= q.radius);
            right += count;
            all += within;
        }
        assert_true(right >= all * 98 / 100);
        vfix_close(&f);
    }
}

/* Removals can cut a part of the graph off until the next repair. Here the part is a ring of 20 or of 200 nodes. */
static void test_radius_in_a_cut_graph(void **state)
{
    (void)state;
    enum { DOCS = 4000 };
    static struct vector_hit hits[DOCS];
    struct rng r;
    struct vfix f;
    struct vector_opts opts = opts_of(8, VECTOR_L2, 8);
    rng_seed(&r, 3);
    vfix_open(&f, &opts, DOCS);
    f.v->few = 100;
    fill(&f, &r, 0, DOCS, 100);
    vfix_settle(&f);
    for (uint32_t ring = 20; ring <= 200; ring *= 10) {
        for (uint32_t doc = 0; doc < DOCS; doc++) {
            uint32_t next = store_find(&f.v->store, (doc + 1) % ring);
            links_write(f.v, store_node(&f.v->store, store_find(&f.v->store, doc)), 0, &next, 1);
        }
        uint32_t within = ring == 20 ? DOCS / 2 : DOCS;
        assert_int_equal(vfix_exact(&f, f.rows, NULL, hits, DOCS), DOCS);
        struct vector_query q = vfix_query(&f, f.rows, 0);
        q.radius = within < DOCS ? (hits[within - 1].distance + hits[within].distance) / 2 : 1e9f;
        assert_int_equal(vfix_search(&f, &q, 10, hits, within), within);
    }
    vfix_close(&f);
}

/* Runs random puts, replacements, removals and searches. Every hit must exist, and nearly all true
 * neighbours must be found. */
static void test_programs(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < draws_usual_or_full(2, 12); seed++) {
        struct vfix f;
        struct rng r;
        rng_seed(&r, seed);
        enum { DOCS = 2500 };
        struct vector_opts opts =
            opts_of(16, (enum vector_metric)rng_below(&r, 3), (uint8_t)rng_below(&r, 9));
        opts.seed = seed;
        opts.flat = rng_below(&r, 8) == 0;
        vfix_open(&f, &opts, DOCS);
        f.v->few = 50 + (uint32_t)rng_below(&r, 400);
        fill(&f, &r, 0, 1200, 10);
        for (uint32_t round = 0; round < 8; round++) {
            uint32_t removed = (uint32_t)rng_below(&r, 500), from = (uint32_t)rng_below(&r, DOCS);
            for (uint32_t i = 0; i < removed; i++)
                vfix_remove(&f, (from + i) % DOCS);
            uint32_t put = (uint32_t)rng_below(&r, 500);
            from = (uint32_t)rng_below(&r, DOCS);
            for (uint32_t i = 0; i < put; i++) {
                uint32_t doc = (from + 3 * i) % DOCS;
                vfix_draw(&f, doc, &r, NULL, 1);
                vfix_put(&f, doc);
                if (i % 8 == 0) (void)vectors_work(f.v, 20);
            }
            assert_true(recall(&f, &r, 5, NULL, 0) > 0.85);
        }
        vfix_settle(&f);
        if (f.v->graph->entry != NO_NODE) expect_reached(&f);
        for (uint32_t doc = 0; doc < DOCS; doc++)
            vfix_remove(&f, doc);
        vfix_settle(&f);
        assert_int_equal(vectors_count(f.v), 0);
        assert_int_equal(f.v->graph->entry, NO_NODE);
        assert_int_equal(f.v->graph->dead, 0);
        vfix_close(&f);
    }
}

/* Counts the documents, apart from the copies, that are their own nearest neighbour. */
static uint32_t find_themselves(struct vfix *f, uint32_t from, uint32_t to)
{
    uint32_t found = 0;
    for (uint32_t doc = from; doc < to; doc++) {
        struct vector_hit hit;
        struct vector_query q = vfix_query(f, f->rows + (size_t)doc * f->opts.dim, 1);
        q.ef = 24;
        found += vfix_search(f, &q, UINT32_MAX, &hit, 1) == 1 && hit.doc == doc;
    }
    return found;
}

/* Exact or near copies of one vector must not link only to each other. That can make a fifth of the
 * other vectors unreachable. */
static void test_near_equal(void **state)
{
    (void)state;
    struct rng r;
    rng_seed(&r, 4);
    for (uint32_t kind = 0; kind < 2; kind++) {
        struct vfix f;
        struct vector_opts opts = opts_of(128, VECTOR_COSINE, 4);
        enum { FIRST = 700, COPIES = 700, DOCS = 2100 };
        opts.m = 16;
        vfix_open(&f, &opts, DOCS);
        f.v->few = 100;
        fill(&f, &r, 0, FIRST, 20);
        for (uint32_t doc = FIRST; doc < FIRST + COPIES; doc++) {
            vfix_draw(&f, doc, &r, f.rows, kind == 0 ? 0 : 0.02f);
            vfix_put(&f, doc);
        }
        fill(&f, &r, FIRST + COPIES, DOCS, 20);
        vfix_settle(&f);
        uint32_t found = find_themselves(&f, 1, FIRST) + find_themselves(&f, FIRST + COPIES, DOCS);
        print_message("%s copies: %u of 1399 found\n", kind == 0 ? "exact" : "near", found);
        assert_true(found >= (kind == 0 ? 1392 : 1329));
        expect_reached(&f);
        /* A search returns each copy as a separate hit, and any copy can be removed, including the
         * first. */
        struct vector_hit hits[50];
        struct vector_query q = vfix_query(&f, f.rows + (size_t)FIRST * 128, 50);
        for (uint32_t doc = FIRST; kind == 0 && doc < FIRST + COPIES - 10; doc++) {
            if (doc % 50 == 0) assert_int_equal(vfix_search(&f, &q, 20, hits, 50), 50);
            vfix_remove(&f, doc);
        }
        assert_int_equal(vfix_search(&f, &q, 20, hits, 50), 50);
        assert_true(kind == 1 || (hits[0].doc == 0 && hits[1].doc == FIRST + COPIES - 10));
        vfix_close(&f);
    }
}

/* Tests a vector far from all others, and the removal of all nodes around the graph's entry
 * point. */
static void test_outliers(void **state)
{
    (void)state;
    struct rng r;
    struct vfix f;
    struct vector_opts opts = opts_of(16, VECTOR_L2, 8);
    rng_seed(&r, 5);
    vfix_open(&f, &opts, 1001);
    f.v->few = 100;
    fill(&f, &r, 0, 500, 5);
    vfix_draw(&f, 1000, &r, NULL, 1e6f);
    vfix_put(&f, 1000);
    fill(&f, &r, 500, 1000, 5);
    vfix_settle(&f);
    assert_int_equal(find_themselves(&f, 1000, 1001), 1);
    const float *entry = f.rows + store_doc(&f.v->store, f.v->graph->entry) * 16;
    struct vector_hit near[60];
    assert_int_equal(vfix_exact(&f, entry, NULL, near, 60), 60);
    for (uint32_t i = 0; i < 60; i++)
        vfix_remove(&f, near[i].doc);
    struct vector_query q = vfix_query(&f, entry, 10);
    assert_int_equal(vfix_search(&f, &q, 1, near, 10), 10);
    assert_in_range(vfix_right(&f, entry, NULL, 10, near, 10), 9, 10);
    vfix_close(&f);
}

/* The background never gets a turn here, as beside a pipeline. */
static void test_turnover_reuses_nodes(void **state)
{
    (void)state;
    enum { LIVE = 1000, DOCS = 5000 };
    struct rng r;
    struct vfix f;
    struct vector_opts opts = opts_of(16, VECTOR_L2, 8);
    rng_seed(&r, 6);
    vfix_open(&f, &opts, DOCS);
    f.v->few = 10;
    for (uint32_t doc = 0; doc < DOCS; doc++) {
        vfix_draw(&f, doc, &r, NULL, 1);
        vfix_put(&f, doc);
        if (doc >= LIVE) vfix_remove(&f, doc - LIVE);
    }
    assert_in_range(store_own_count(&f.v->store), LIVE, LIVE * 5 / 4);
    assert_in_range(find_themselves(&f, DOCS - LIVE, DOCS), LIVE * 99 / 100, LIVE);
    vfix_close(&f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_recall),
        cmocka_unit_test(test_recall_widely),
        cmocka_unit_test(test_filters),
        cmocka_unit_test(test_radius),
        cmocka_unit_test(test_near_equal),
        cmocka_unit_test(test_outliers),
        cmocka_unit_test(test_programs),
        cmocka_unit_test(test_radius_in_a_cut_graph),
        cmocka_unit_test(test_turnover_reuses_nodes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
