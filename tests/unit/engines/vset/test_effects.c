/* Tests a vector set as a value of the keyspace: snapshots taken while it changes, allocation
 * failures, and exact memory accounting. */
#include "engines/vset/effects.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "shard/types/value.h"
#include "shard/types/value_walk.h"

enum { NAMES = 1500 };
static const struct vset_shape shape = {.dim = 8, .ef = 20, .m = 4, .quant = QUANT_INT8};
static struct rng rng;

static struct record *new_set(void)
{
    return engine_record_try_new(&vset_type, BYTES_LIT("k"), -1);
}

static enum rc change(struct record *r)
{
    uint64_t number = rng_below(&rng, NAMES), noise = rng_next(&rng);
    struct bytes name = bytes_view(&number, 2), attributes = bytes_view(&noise, noise % 7);
    const struct embedding vector = {.data = &noise, .norm = 1, .range = 1};
    struct buf effect;
    buf_init(&effect, MEM_TEST);
    vset_effect_shape(&effect, &shape);
    if (noise % 5 == 0)
        vset_effect_remove(&effect, name);
    else if (noise % 5 == 1)
        vset_effect_attributes(&effect, name, attributes);
    else
        vset_effect_put(&effect, &shape, name, &vector, attributes);
    enum rc rc = engine_value_apply(engine_value_of(r), buf_bytes(&effect));
    buf_free(&effect);
    return rc;
}

static void churn(struct record *r, uint32_t changes)
{
    for (uint32_t i = 0; i < changes; i++) {
        (void)vset_work(engine_value_of(r), 50);
        assert_int_equal(change(r), RC_OK);
    }
}

struct saving {
    struct value_walk walk;
    struct record *copy;
    uint64_t digest;
    uint32_t ends;
};

static void see(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct saving *s = container_of(w, struct saving, walk);
    assert_int_equal(s->ends, 0);
    s->ends += count == 0;
    for (uint32_t i = 0; i < count; i++) {
        struct bytes effect = value_walk_element(w, nodes[i]).name;
        assert_int_equal(engine_value_apply(engine_value_of(s->copy), effect), RC_OK);
    }
}

static void begin_saving(struct saving *s, const struct record *r)
{
    *s = (struct saving){.walk.see = see, .copy = new_set(), .digest = value_digest(r)};
    assert_true(value_walk_fits(r));
    value_walk_begin(&s->walk, r);
}

static void expect_saved(struct saving *s)
{
    assert_false(value_walk_step(&s->walk, 1));
    assert_int_equal(s->ends, 1);
    assert_int_equal(value_digest(s->copy), s->digest);
    record_free(s->copy);
}

static void test_a_walk_shows_the_set_as_it_was(void **state)
{
    (void)state;
    struct record *r = new_set();
    struct saving s;
    churn(r, 2000);

    begin_saving(&s, r); /* This walk is abandoned. */
    assert_true(value_walk_step(&s.walk, 1));
    s.walk.quiet = true;
    assert_false(value_walk_step(&s.walk, 1));
    record_free(s.copy);

    begin_saving(&s, r); /* The set is changed and copied during this walk. */
    do {
        churn(r, 50);
        struct record *copy = value_try_copy(r, BYTES_LIT("copy"));
        assert_int_equal(value_digest(copy), value_digest(r));
        record_free(copy);
    } while (value_walk_step(&s.walk, 1));
    assert_int_not_equal(value_digest(r), s.digest);
    expect_saved(&s);

    begin_saving(&s, r); /* The set is deleted during this walk. */
    record_free(r);
    expect_saved(&s);
}

static void test_memory_is_counted_and_freed_in_slices(void **state)
{
    (void)state;
    int64_t data = mem_thread_data_bytes();
    uint64_t engines = mem_live_bytes(MEM_ENGINE), slices = 0;
    struct record *r = new_set();
    churn(r, 2000);
    assert_true(value_check(r));
    assert_int_equal(mem_thread_data_bytes() - data, value_bytes(r));
    uint64_t len = value_len(r);
    while (!value_free_slice(r, 10))
        slices++;
    assert_true(slices >= len / 10);
    assert_int_equal(mem_thread_data_bytes(), data);
    assert_int_equal(mem_live_bytes(MEM_ENGINE), engines);
}

static void test_without_memory_nothing_changes(void **state)
{
    (void)state;
    struct record *r = new_set();
    uint32_t refused = 0;
    churn(r, 600);
    for (uint32_t i = 0; i < 200; i++) {
        uint64_t digest = value_digest(r);
        mem_fault_arm(1 + i % 4);
        enum rc rc = change(r);
        (void)mem_fault_disarm();
        refused += rc == RC_NOMEM;
        if (rc != RC_OK) assert_int_equal(value_digest(r), digest);
    }
    assert_true(refused > 0);
    assert_true(value_check(r));
    mem_fault_arm(100);
    assert_null(value_try_copy(r, BYTES_LIT("copy")));
    assert_true(mem_fault_disarm());
    record_free(r);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_walk_shows_the_set_as_it_was),
        cmocka_unit_test(test_memory_is_counted_and_freed_in_slices),
        cmocka_unit_test(test_without_memory_nothing_changes),
    };
    rng_seed(&rng, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
