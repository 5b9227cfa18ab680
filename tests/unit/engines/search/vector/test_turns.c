/* The shards that share one graph take turns on one thread, in an order chosen by a seed. The order
 * must not affect what a search finds. */
#include "tests/unit/engines/search/vector/vfix.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/lib/draws.h"

enum { SEATS = 4, DOCS = 4000, DIM = 32, GROUPS = 100, K = 5, EF = 30 };

struct team {
    struct vfix members[SEATS];
    uint32_t walks; /* Searches that did not fall back on a scan. */
    uint8_t seat_of[DOCS];
};

/* The documents are near copies of a few vectors. Their quantized codes are equal, so each shard
 * needs the full floats of the others. */
static void team_open(struct team *t, struct rng *r)
{
    const struct vector_opts opts = {
        .dim = DIM, .metric = VECTOR_L2, .bits = 4, .m = 6, .ef_construction = 40, .ef = EF};
    static float originals[GROUPS][DIM];
    t->walks = 0;
    for (uint32_t i = 0; i < GROUPS * DIM; i++)
        originals[i / DIM][i % DIM] = normal(r);
    for (uint32_t seat = 0; seat < SEATS; seat++) {
        struct vfix *f = &t->members[seat];
        vfix_open(f, &opts, DOCS);
        vectors_free(f->v);
        f->v = vectors_join(&f->opts, BYTES_LIT("field"), seat, SEATS);
    }
    for (uint32_t doc = 0; doc < DOCS; doc++) {
        t->seat_of[doc] = (uint8_t)rng_below(r, SEATS);
        vfix_draw(&t->members[t->seat_of[doc]], doc, r, originals[doc % GROUPS], 0.001f);
    }
}

/* A turn is as short as one step, or as long as a time slice of a busy machine. */
static void take_turns(struct team *t, struct rng *r)
{
    uint32_t next[SEATS] = {0}, longest = 1u << rng_below(r, 11);
    for (uint32_t resting = 0; resting != (1u << SEATS) - 1;) {
        uint32_t seat = (uint32_t)rng_below(r, SEATS);
        uint32_t turn = 1 + (uint32_t)rng_below(r, longest);
        struct vfix *f = &t->members[seat];
        uint64_t compared = f->v->compared;
        for (uint32_t end = next[seat] + turn; next[seat] < end && next[seat] < DOCS; next[seat]++)
            if (t->seat_of[next[seat]] == seat) vfix_put(f, next[seat]);
        bool is_busy =
            vectors_work(f->v, 10 * turn) || next[seat] < DOCS || f->v->compared != compared;
        resting = is_busy ? 0 : resting | 1u << seat;
    }
}

static int by_distance(const void *a, const void *b)
{
    float x = ((const struct vector_hit *)a)->distance,
          y = ((const struct vector_hit *)b)->distance;
    return (x > y) - (x < y);
}

/* Returns how many of this document's K nearest neighbours a search finds. */
static uint32_t found_near(struct team *t, uint32_t doc)
{
    struct vfix *f = &t->members[t->seat_of[doc]];
    const float *query = f->rows + doc * DIM;
    struct vector_query q = vfix_query(f, query, K);
    struct vector_hit found[SEATS * K], exact[SEATS * K];
    struct vector_plan *plan;
    uint32_t found_count = 0, exact_count = 0, right = 0;
    q.ef = EF;
    assert_int_equal(vector_plan_new(f->v, &q, &plan), RC_OK);
    vector_plan_walk(f->v, plan, &q, NULL);
    assert_false(vector_plan_step(f->v, plan, UINT32_MAX));
    t->walks += plan->stage == PLAN_HAS_WALKED;
    for (f = t->members; f < t->members + SEATS; f++) {
        uint64_t group[DOCS / 64 + 1] = {0};
        for (uint32_t other = doc % GROUPS; other < DOCS; other += GROUPS)
            group[other / 64] |= 1ull << other % 64;
        q = vfix_query(f, query, K);
        q.plan = plan;
        found_count += vfix_search(f, &q, UINT32_MAX, found + found_count, K);
        exact_count += vfix_exact(f, query, group, exact + exact_count, K);
    }
    vector_plan_free(plan);
    qsort(found, found_count, sizeof *found, by_distance);
    qsort(exact, exact_count, sizeof *exact, by_distance);
    for (uint32_t i = 0; i < K; i++)
        right += found[i].distance <= exact[K - 1].distance * 1.0001f;
    return right;
}

static void test_near_copies_are_found_in_every_order(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < draws_usual_or_full(1, 20); seed++) {
        static struct team t;
        struct rng r;
        uint32_t found = 0, asked = 0;
        rng_seed(&r, seed);
        team_open(&t, &r);
        take_turns(&t, &r);
        for (uint32_t doc = 0; doc < DOCS; doc += 13, asked++)
            found += found_near(&t, doc);
        assert_in_range(t.walks, asked * 9 / 10, asked);
        assert_in_range(found, asked * K * 99 / 100, asked * K);
        for (uint32_t seat = 0; seat < SEATS; seat++)
            vfix_close(&t.members[seat]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_near_copies_are_found_in_every_order)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
