/* Compares a map with a plain array while its pages change their form, and checks its memory. */
#include "engines/search/field/docmap.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "shard/base/mem.h"
#include "shard/base/rng.h"

enum { DOCS = 6 * WINDOW_DOCS };

static const struct docmap_kind narrow = {.cell_bytes = 4,
                                          .page_bytes = sizeof(struct docmap_page),
                                          .vacant = UINT64_MAX,
                                          .begins_packed = true};

/* Only one window in `gap` is used. */
static uint32_t number_of(uint32_t i, uint32_t gap)
{
    return i / WINDOW_DOCS * WINDOW_DOCS * gap + i % WINDOW_DOCS;
}

static void compare(const struct docmap *m, const struct docmap_kind *k, const uint64_t *model,
                    uint32_t gap)
{
    uint32_t count = 0, next = NO_DOC;
    for (uint32_t i = DOCS; i-- > 0;) {
        uint32_t doc = number_of(i, gap);
        assert_memory_equal(docmap_find(m, k, doc), model[i] != 0 ? &model[i] : &k->vacant,
                            k->cell_bytes);
        count += model[i] != 0;
        if (model[i] != 0) next = doc - doc % WINDOW_DOCS;
        if (doc % WINDOW_DOCS == 0) assert_int_equal(docmap_next(m, doc), next);
    }
    assert_int_equal(m->count, count);
}

/* Each round gives one window another density, in a scattered order. */
static void change_at_random(const struct docmap_kind *k, uint32_t gap)
{
    static uint64_t model[DOCS];
    struct docmap m = {0};
    struct rng rng;
    uint64_t before = mem_live_bytes(MEM_ENGINE);
    memset(model, 0, sizeof model);
    rng_seed(&rng, gap);
    for (uint32_t round = 0; round < 80; round++) {
        uint32_t base = (uint32_t)rng_below(&rng, DOCS / WINDOW_DOCS) * WINDOW_DOCS;
        uint32_t wanted = WINDOW_DOCS >> 2 * rng_below(&rng, 8);
        for (uint32_t step = 0; step < WINDOW_DOCS; step++) {
            uint32_t i = base + step * 1237 % WINDOW_DOCS;
            model[i] = rng_below(&rng, WINDOW_DOCS) < wanted ? 1 + rng_below(&rng, 1000000) : 0;
            if (model[i] != 0)
                docmap_put(&m, k, number_of(i, gap), &model[i]);
            else
                docmap_remove(&m, k, number_of(i, gap));
        }
        docmap_move_first(&m, k);
        compare(&m, k, model, gap);
        assert_int_equal(m.bytes, mem_live_bytes(MEM_ENGINE) - before);
    }
    docmap_free(&m, k);
    assert_int_equal(mem_live_bytes(MEM_ENGINE), before);
}

static void test_random_changes(void **state)
{
    (void)state;
    for (uint32_t gap = 1; gap <= 160000; gap *= 400) {
        change_at_random(&docmap_pointers, gap);
        change_at_random(&narrow, gap);
    }
}

static void test_memory_follows_the_documents(void **state)
{
    struct docmap m = {0};
    for (uint32_t i = 0; i < 20000; i++) {
        docmap_put(&m, &docmap_pointers, i * 200000, &state);
        if (i % 100 != 0) docmap_remove(&m, &docmap_pointers, i * 200000);
        assert_true(m.bytes < WINDOW_DOCS * sizeof state + 1024 + 100 * m.count);
    }
    docmap_free(&m, &docmap_pointers);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_random_changes),
                                       cmocka_unit_test(test_memory_follows_the_documents)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
