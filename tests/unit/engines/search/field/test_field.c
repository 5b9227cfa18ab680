/* Adds, changes and removes random documents, and compares every query with a linear scan of plain
 * arrays. */
#include "engines/search/field/field.h"

#include <ctype.h>
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/field/docset.h"
#include "engines/search/field/lap.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"
#include "shard/base/rng.h"
#include "shard/ds/geo.h"

enum { DOCS = 3 * WINDOW_DOCS + 100, ROUNDS = 30, CHANGES = 2000 };

/* Marks in `found` all documents that match a query part. It reads them one window of documents at
 * a time, as a query does. */
static void take(struct leaf *p, bool *found)
{
    memset(found, 0, DOCS * sizeof *found);
    for (uint64_t bytes = 0; part_prepare(p, &bytes);)
        continue;
    for (uint32_t base = p->ops->next(p, 0); base != NO_DOC;
         base = p->ops->next(p, base + WINDOW_DOCS)) {
        struct doc_window w = {.base = base};
        assert_int_equal(base % WINDOW_DOCS, 0);
        p->ops->look(p, &w);
        for (uint32_t i = 0; i < WINDOW_DOCS; i++)
            if (w.bits[i / 64] >> i % 64 & 1) {
                assert_true(base + i < DOCS);
                found[base + i] = true;
            }
    }
    p->ops->free(p);
}

static void test_docset(void **state)
{
    (void)state;
    struct rng rng;
    struct docset s = {0};
    static bool in[DOCS];
    rng_seed(&rng, 1);
    for (uint32_t i = 0; i < 60000; i++) {
        /* The set is dense in the first window, and sparse after it. */
        uint32_t doc = (uint32_t)rng_below(&rng, i % 4 ? WINDOW_DOCS : DOCS);
        bool add = rng_below(&rng, i < 40000 ? 3 : 9) > 0 && i < 50000;
        if (add)
            docset_add(&s, doc);
        else
            docset_remove(&s, doc);
        in[doc] = add;
    }
    uint64_t count = 0;
    for (uint32_t base = 0; base < DOCS; base += WINDOW_DOCS) {
        struct doc_window w = {.base = base};
        docset_look(&s, &w);
        for (uint32_t i = 0; i < WINDOW_DOCS && base + i < DOCS; i++) {
            assert_int_equal(w.bits[i / 64] >> i % 64 & 1, in[base + i]);
            count += in[base + i];
        }
    }
    assert_int_equal(s.docs, count);
    for (uint32_t doc = 0; doc < DOCS; doc++)
        docset_remove(&s, doc);
    assert_int_equal(s.bytes, 0);
    assert_null(s.chunks);
    docset_free(&s);
}

/* ---- numbers */

static double some_number(struct rng *rng)
{
    static const double edges[] = {0, 1, -1, 1.5, 1e300, -1e300};
    return rng_below(rng, 8) == 0 ? edges[rng_below(rng, 6)] : (double)rng_below(rng, 50) - 25;
}

static void test_numbers(void **state)
{
    (void)state;
    struct rng rng;
    struct numbers *n = numbers_new();
    static double value[DOCS];
    static bool found[DOCS];
    for (uint32_t i = 0; i < DOCS; i++)
        value[i] = NAN;
    rng_seed(&rng, 2);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        for (uint32_t i = 0; i < CHANGES; i++) {
            uint32_t doc = (uint32_t)rng_below(&rng, DOCS);
            bool goes = rng_below(&rng, 3) == 0;
            value[doc] = goes ? (double)NAN : some_number(&rng);
            if (goes)
                numbers_remove(n, doc);
            else
                numbers_put(n, doc, value[doc]);
        }
        struct range r = {.min = some_number(&rng),
                          .max = some_number(&rng),
                          .above_min = rng_below(&rng, 2) == 0,
                          .below_max = rng_below(&rng, 2) == 0};
        if (round % 5 == 0) r.max = INFINITY;
        if (round % 7 == 0) r.min = -INFINITY;
        take(numbers_leaf(n, &r), found);
        for (uint32_t i = 0; i < DOCS; i++) {
            bool in = (r.above_min ? value[i] > r.min : value[i] >= r.min) &&
                      (r.below_max ? value[i] < r.max : value[i] <= r.max);
            assert_int_equal(found[i], in);
            assert_true(isnan(value[i]) ? isnan(numbers_get(n, i)) : numbers_get(n, i) == value[i]);
        }
    }
    numbers_free(n);
}

/* Each round removes half of the documents. Every third has a second value. */
static void test_numbers_that_thin_out(void **state)
{
    (void)state;
    struct rng rng;
    struct numbers *n = numbers_new();
    static bool gone[DOCS], found[DOCS];
    rng_seed(&rng, 7);
    for (uint32_t i = 0; i < DOCS; i++) {
        numbers_put(n, i, i % 7);
        if (i % 3 == 0) numbers_add(n, i, i % 11);
    }
    for (uint32_t round = 0; round < 14; round++) {
        take(numbers_leaf(n, &(struct range){.min = 0, .max = round % 7}), found);
        for (uint32_t i = 0; i < DOCS; i++) {
            assert_int_equal(
                found[i], !gone[i] && (i % 7 <= round % 7 || (i % 3 == 0 && i % 11 <= round % 7)));
            gone[i] |= rng_below(&rng, 2) == 0;
            if (gone[i]) numbers_remove(n, i);
        }
    }
    numbers_free(n);
}

/* ---- Geographic points */

static void test_places(void **state)
{
    (void)state;
    struct rng rng;
    struct places *p = places_new();
    static struct geo_point at[DOCS];
    static bool found[DOCS];
    rng_seed(&rng, 3);
    for (uint32_t i = 0; i < DOCS; i++) {
        at[i] = (struct geo_point){.lon = (double)rng_below(&rng, 3600) / 10 - 180,
                                   .lat = (double)rng_below(&rng, 1700) / 10 - 85};
        places_put(p, i, at[i].lon, at[i].lat);
    }
    for (uint32_t round = 0; round < ROUNDS; round++) {
        struct geo_point center = at[rng_below(&rng, DOCS)];
        double radius = (double)(rng_below(&rng, 5000) * 1000 + 1);
        take(places_leaf(p, center.lon, center.lat, radius), found);
        for (uint32_t i = 0; i < DOCS; i++)
            assert_int_equal(found[i], geo_distance_m(center, at[i]) <= radius);
    }
    places_free(p);
}

/* ---- tags */

static const char *const names[] = {"red", "Red ", "green", "greenish", "dark green", "x", "", "é"};

static bool is_like(enum tags_how how, const char *want, const char *name)
{
    size_t len = strlen(name), end = strlen(want);
    if (how == TAGS_EXACT) return strcmp(want, name) == 0;
    if (how == TAGS_PREFIX) return strncmp(want, name, end) == 0;
    if (how == TAGS_SUFFIX) return len >= end && strcmp(name + len - end, want) == 0;
    return strstr(name, want) != NULL;
}

static void lower(struct bytes raw, struct buf *out)
{
    for (size_t i = 0; i < raw.len; i++)
        buf_add_byte(out, (uint8_t)tolower(raw.data[i]));
}

/* Under ASan this moves every block. */
static void compact(struct tags *t)
{
    for (struct lap lap = {.at = 0}; tags_compact(t, &lap);)
        continue;
}

static void test_tags(void **state)
{
    (void)state;
    struct rng rng;
    static const char *const folded[] = {"red",        "red", "green", "greenish",
                                         "dark green", "x",   "",      "é"};
    static const char *const wanted[] = {"red", "green", "gre", "n", "dark green", "é", "nothing"};
    struct tags_opts opts = {.separator = ';', .fold = lower};
    struct tags *t = tags_new(&opts);
    static uint8_t has[DOCS][2]; /* the index of each name, plus 1 */
    static bool found[DOCS];
    rng_seed(&rng, 4);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        for (uint32_t i = 0; i < CHANGES; i++) {
            uint32_t doc = (uint32_t)rng_below(&rng, DOCS);
            char text[64];
            if (has[doc][0] > 0) {
                (void)snprintf(text, sizeof text, "%s;%s", names[has[doc][0] - 1],
                               names[has[doc][1] - 1]);
                tags_remove(t, doc, bytes_of(text));
                has[doc][0] = 0;
                if (rng_below(&rng, 2) == 0) continue;
            }
            has[doc][0] = (uint8_t)(rng_below(&rng, 8) + 1);
            has[doc][1] = (uint8_t)(rng_below(&rng, 8) + 1);
            (void)snprintf(text, sizeof text, "%s;%s", names[has[doc][0] - 1],
                           names[has[doc][1] - 1]);
            tags_put(t, doc, bytes_of(text));
        }
        enum tags_how how = (enum tags_how)(round % 4);
        const char *want = wanted[rng_below(&rng, 7)];
        struct leaf *query = tags_leaf(t, how, bytes_of(want));
        compact(t);
        take(query, found);
        for (uint32_t i = 0; i < DOCS; i++) {
            bool in = false;
            for (uint32_t n = 0; n < 2 && has[i][0] > 0; n++)
                in |= folded[has[i][n] - 1][0] != 0 && is_like(how, want, folded[has[i][n] - 1]);
            assert_int_equal(found[i], in);
        }
    }
    while (tags_free_some(t))
        continue;
}

/* A query pauses between windows, and tags come and go meanwhile. */
static void test_tags_that_change_under_a_query(void **state)
{
    (void)state;
    struct tags_opts opts = {.separator = ',', .fold = lower};
    struct tags *t = tags_new(&opts);
    tags_put(t, 1, BYTES_LIT("aa"));
    tags_put(t, WINDOW_DOCS, BYTES_LIT("ab"));
    struct leaf *p = tags_leaf(t, TAGS_PREFIX, BYTES_LIT("a"));
    struct doc_window w = {0};
    uint64_t bytes = 0;
    assert_false(part_prepare(p, &bytes));
    p->ops->look(p, &w);
    assert_int_equal(w.bits[0], 2);
    tags_remove(t, WINDOW_DOCS, BYTES_LIT("ab")); /* The tag is removed with its last document. */
    tags_put(t, WINDOW_DOCS + 1, BYTES_LIT("ac"));
    assert_int_equal(p->ops->next(p, WINDOW_DOCS), WINDOW_DOCS);
    struct doc_window next = {.base = WINDOW_DOCS};
    p->ops->look(p, &next);
    assert_int_equal(next.bits[0], 2);
    p->ops->free(p);
    while (tags_free_some(t))
        continue;
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_docset),
                                       cmocka_unit_test(test_numbers),
                                       cmocka_unit_test(test_numbers_that_thin_out),
                                       cmocka_unit_test(test_places),
                                       cmocka_unit_test(test_tags),
                                       cmocka_unit_test(test_tags_that_change_under_a_query)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
