/* A snapshot walk of a value sees each element once, as it was when the walk began, whatever is
 * added, changed or removed meanwhile. So does the walk after it. */
#include "shard/types/value_walk.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>

#include <cmocka.h>

#include "shard/types/hash.h"
#include "shard/types/set.h"
#include "shard/types/value.h"
#include "shard/types/zset.h"

#define NAMES 12000u
#define ROUNDS 12u

struct seeing {
    struct value_walk walk;
    uint32_t values[NAMES]; /* the value that each name had, or 0 if it was absent */
    uint32_t count;
};

static uint32_t number(struct bytes text)
{
    uint32_t n = 0;
    for (size_t i = 0; i < text.len; i++)
        n = n * 10 + (uint32_t)(text.data[i] - '0');
    return n;
}

static void see(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct seeing *s = container_of(w, struct seeing, walk);
    for (uint32_t i = 0; i < count; i++) {
        struct value_element e = value_walk_element(w, nodes[i]);
        uint32_t name = number(e.name), value = 1;
        if (w->type == VALUE_HASH) value = number(e.value);
        if (w->type == VALUE_ZSET) value = (uint32_t)e.score;
        assert_int_equal(s->values[name], 0);
        s->values[name] = value;
        s->count++;
    }
}

/* A value of 0 removes the name. */
static void put(struct record **r, uint32_t *model, uint32_t name, uint32_t value)
{
    char n[16], v[16];
    struct bytes member = bytes_view(n, (size_t)snprintf(n, sizeof n, "%u", name));
    struct bytes text = bytes_view(v, (size_t)snprintf(v, sizeof v, "%u", value));
    double score = value;
    enum value_type type = record_type(*r);
    model[name] = type == VALUE_SET && value > 0 ? 1 : value;
    if (type == VALUE_SET && value > 0) assert_true(set_add(r, member) >= 0);
    if (type == VALUE_SET && value == 0) (void)set_remove(r, member);
    if (type == VALUE_HASH && value > 0) assert_true(hash_set(r, member, text) != HASH_NOMEM);
    if (type == VALUE_HASH && value == 0) (void)hash_delete(r, member);
    if (type == VALUE_ZSET && value > 0)
        assert_true(zset_update(r, member, 0, &score) != ZSET_NOMEM);
    if (type == VALUE_ZSET && value == 0) (void)zset_remove(r, member);
}

static struct record *make(enum value_type type)
{
    struct bytes key = BYTES_LIT("key"), first = BYTES_LIT("x");
    if (type == VALUE_SET) return set_try_new(key, first, 0, -1);
    return type == VALUE_HASH ? hash_try_new(key, -1) : zset_try_new(key, -1);
}

static void check(const struct seeing *s, const uint32_t *before)
{
    for (uint32_t i = 0; i < NAMES; i++)
        assert_int_equal(s->values[i], before[i]);
}

static void run(enum value_type type, bool freed)
{
    static uint32_t model[NAMES], before[NAMES];
    static struct seeing s;
    struct rng rng;
    rng_seed(&rng, 7 + type);
    memset(model, 0, sizeof model);
    struct record *r = make(type);
    for (uint32_t i = 0; i < NAMES / 2; i++)
        put(&r, model, i, 1 + i % 100);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        bool grows = round % 2 == 0, gives_up = round == 5;
        memset(&s, 0, sizeof s);
        memcpy(before, model, sizeof before);
        s.walk.see = see;
        assert_true(value_walk_fits(r));
        value_walk_begin(&s.walk, r);
        assert_int_equal(s.walk.len, value_len(r));
        assert_false(value_walk_fits(r));
        for (bool more = true; more;
             more = value_walk_step(&s.walk, 1 + (uint32_t)rng_below(&rng, 30))) {
            for (uint64_t i = rng_below(&rng, 40); i > 0; i--) {
                bool goes = rng_below(&rng, 4) >= (grows ? 3 : 1);
                put(&r, model, (uint32_t)rng_below(&rng, NAMES),
                    goes ? 0 : 1 + (uint32_t)rng_below(&rng, 1000));
            }
            if (gives_up && s.count > 1000) s.walk.quiet = true;
            if (freed && round + 1 == ROUNDS && s.count > 1000) break;
        }
        if (freed && round + 1 == ROUNDS) break;
        if (!gives_up) check(&s, before);
        assert_true(value_check(r));
    }
    while (!value_free_slice(r, 100))
        continue;
    check(&s, before);
}

static void test_sees_what_was_there(void **state)
{
    (void)state;
    for (uint32_t freed = 0; freed < 2; freed++) {
        run(VALUE_SET, freed == 1);
        run(VALUE_HASH, freed == 1);
        run(VALUE_ZSET, freed == 1);
    }
    assert_int_equal(mem_thread_data_bytes(), 0);
}

/* A command frees a value at once if few elements are left. */
static void free_shrunk(enum value_type type, uint32_t left)
{
    static uint32_t model[NAMES], before[NAMES];
    static struct seeing s;
    memset(model, 0, sizeof model);
    struct record *r = make(type);
    for (uint32_t i = 0; i < NAMES; i++)
        put(&r, model, i, 1 + i % 100);
    memcpy(before, model, sizeof before);
    s = (struct seeing){.walk.see = see};
    value_walk_begin(&s.walk, r);
    for (uint32_t i = left; i < NAMES; i++)
        put(&r, model, i, 0);
    record_free(r);
    assert_null(s.walk.table);
    assert_false(value_walk_step(&s.walk, 1));
    check(&s, before);
}

static void test_ends_before_a_shrunk_value_is_freed(void **state)
{
    (void)state;
    for (uint32_t left = 0; left <= 10; left += 10) {
        free_shrunk(VALUE_SET, left);
        free_shrunk(VALUE_HASH, left);
        free_shrunk(VALUE_ZSET, left);
    }
    assert_int_equal(mem_thread_data_bytes(), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_sees_what_was_there),
                                       cmocka_unit_test(test_ends_before_a_shrunk_value_is_freed)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
