/* Tests rebuilding a graph from saved links, both unchanged and after vectors have changed. No
 * bytes in the saved links may produce a broken graph. */
#include "tests/unit/engines/search/vector/vfix.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/vector/saved.h"
#include "tests/lib/draws.h"

enum { DOCS = 600, DIM = 8 };
static const struct vector_opts opts = {
    .dim = DIM, .metric = VECTOR_L2, .m = 6, .ef_construction = 40};

static struct bytes name_of(void *ctx, uint32_t doc)
{
    static uint32_t name;
    (void)ctx;
    name = doc;
    return bytes_view(&name, sizeof name);
}

static uint32_t doc_of(void *ctx, struct bytes name)
{
    uint32_t doc = UINT32_MAX;
    (void)ctx;
    if (name.len == sizeof doc) memcpy(&doc, name.data, sizeof doc);
    return doc;
}

/* Fills the index with the same vectors on every call, except that the first `changed` of them
 * differ. */
static void fill(struct vfix *f, uint32_t changed, bool holds)
{
    struct rng r, other;
    rng_seed(&r, 1);
    rng_seed(&other, 2);
    vfix_open(f, &opts, DOCS);
    f->v->few = 20;
    vectors_hold(f->v, holds);
    for (uint32_t doc = 0; doc < DOCS; doc++) {
        vfix_draw(f, doc, &r, NULL, 1);
        if (doc < changed) vfix_draw(f, doc, &other, NULL, 1);
        vfix_put(f, doc);
    }
    vfix_settle(f);
}

static struct buf saved(void)
{
    struct vfix f;
    struct buf records = {.tag = MEM_ENGINE};
    fill(&f, 0, false);
    for (uint32_t doc = DOCS - 30; doc < DOCS; doc++)
        vfix_remove(&f, doc);
    for (uint32_t cursor = 0; vectors_save(f.v, &cursor, 7, name_of, &records);)
        continue;
    vfix_close(&f);
    return records;
}

static double recall(struct vfix *f)
{
    uint32_t right = 0;
    for (uint32_t doc = 0; doc < DOCS; doc += 12) {
        struct vector_hit hits[5];
        struct vector_query q = vfix_query(f, f->rows + doc * DIM, 5);
        q.ef = 12;
        right += vfix_right(f, f->rows + doc * DIM, NULL, 5, hits, vfix_search(f, &q, 5, hits, 5));
    }
    return right / (5.0 * DOCS / 12);
}

static void test_restored(void **state)
{
    (void)state;
    static const uint32_t changes[][2] = {{0, DOCS - 30}, {150, DOCS - 180}, {300, 0}};
    for (uint32_t i = 0; i < COUNT_OF(changes); i++) {
        struct vfix f;
        struct buf records = saved();
        fill(&f, changes[i][0], true);
        assert_false(vectors_have_graph(f.v));
        vectors_restore(f.v, &records, 0, doc_of);
        vectors_hold(f.v, false);
        assert_true(vectors_work(f.v, 20) && recall(&f) == 1);
        vfix_settle(&f);
        assert_int_equal(vectors_restored(f.v), changes[i][1]);
        assert_int_equal(f.v->graph->linked, DOCS);
        assert_true(recall(&f) > 0.9);
        vfix_close(&f);
    }
}

/* Loads damaged links, while vectors are also added and removed. */
static void test_damaged(void **state)
{
    (void)state;
    struct buf whole = saved();
    for (uint32_t seed = 0; seed < draws_usual_or_full(12, 500); seed++) {
        struct vfix f;
        struct rng r;
        struct buf records = {.tag = MEM_ENGINE};
        rng_seed(&r, seed);
        buf_add_bytes(&records, buf_bytes(&whole));
        for (uint32_t i = 0; i < seed % 6; i++)
            records.data[rng_below(&r, records.len)] ^= (uint8_t)(1u << rng_below(&r, 8));
        if (seed % 12 == 11) records.len = rng_below(&r, records.len);
        fill(&f, 0, true);
        vectors_restore(f.v, &records, 0, doc_of);
        vectors_hold(f.v, false);
        for (uint32_t i = 0; i < 100 && vectors_work(f.v, 10); i++)
            (i % 2 == 0 ? vfix_remove : vfix_put)(&f, (uint32_t)rng_below(&r, DOCS));
        vfix_settle(&f);
        assert_int_equal(f.v->graph->linked, vectors_count(f.v));
        assert_true(recall(&f) > 0.9);
        vfix_close(&f);
    }
    buf_free(&whole);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_restored),
                                       cmocka_unit_test(test_damaged)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
