#include "shard/db/waiters.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "shard/base/rng.h"

static struct db_key key_of(const char *name)
{
    return db_key(0, bytes_of(name));
}

static void add(struct waiters *ws, struct waiting *who, const char *name, uint32_t place)
{
    struct db_key key = key_of(name);
    assert_true(waiters_try_add(ws, who, &key, place));
    assert_true(waiters_check(ws));
}

static void ready(struct waiters *ws, const char *name)
{
    struct db_key key = key_of(name);
    waiters_ready(ws, &key);
    assert_true(waiters_check(ws));
}

/* Takes the next ready key, which must be `name`. NULL means that no key may be ready. */
static struct wait_key *take(struct waiters *ws, const char *name)
{
    struct wait_key *k = waiters_take_ready(ws);
    assert_true((k == NULL) == (name == NULL));
    if (k != NULL) assert_true(bytes_equal(waiters_address(k).name, bytes_of(name)));
    return k;
}

static void expect_first(const struct wait_key *k, enum value_type type, const struct waiting *who,
                         uint32_t place)
{
    uint32_t at = UINT32_MAX;
    assert_ptr_equal(waiters_first(k, type, &at), who);
    if (who != NULL) assert_int_equal(at, place);
}

static void test_order_of_coming(void **state)
{
    (void)state;
    struct waiters ws;
    struct waiting a = {.type = VALUE_LIST}, b = a, z = {.type = VALUE_ZSET};
    waiters_init(&ws);
    add(&ws, &z, "k", 7);
    add(&ws, &a, "k", 1);
    /* This waiter already waits for the key, and keeps its original position. */
    add(&ws, &a, "k", 2);
    add(&ws, &b, "k", 3);
    add(&ws, &b, "other", 4);
    assert_int_equal(ws.count, 4);
    ready(&ws, "k");
    struct wait_key *k = take(&ws, "k");
    expect_first(k, VALUE_LIST, &a, 1);
    expect_first(k, VALUE_ZSET, &z, 7);
    expect_first(k, VALUE_SET, NULL, 0);
    waiters_drop(&ws, &a);
    expect_first(k, VALUE_LIST, &b, 3);
    waiters_drop(&ws, &b); /* This removes the waiter from both of its keys. */
    waiters_drop(&ws, &z);
    assert_int_equal(ws.count, 0);
    /* The key has no waiters left, but its entry stays until it is released. */
    expect_first(k, VALUE_LIST, NULL, 0);
    assert_true(waiters_check(&ws));
    waiters_release(&ws, k);
    assert_int_equal(ws.keys, 0);
    waiters_free(&ws);
}

static void test_order_of_becoming_ready(void **state)
{
    (void)state;
    struct waiters ws;
    struct waiting a = {.type = VALUE_LIST};
    waiters_init(&ws);
    ready(&ws, "x"); /* No client is waiting yet. */
    add(&ws, &a, "x", 1);
    add(&ws, &a, "y", 2);
    add(&ws, &a, "z", 3);
    ready(&ws, "z");
    ready(&ws, "x");
    ready(&ws, "z"); /* A key is listed only once. */
    ready(&ws, "nobody waits for it");
    struct wait_key *k = take(&ws, "z");
    ready(&ws, "z"); /* A key that becomes ready while it is served goes after the others. */
    waiters_put_back(&ws, k);
    k = take(&ws, "x");
    waiters_put_back(&ws, k); /* A key that is put back is first again, and is not listed twice. */
    waiters_release(&ws, take(&ws, "x"));
    waiters_drop(&ws, &a);
    /* The key stays on the ready list, although its last waiter is gone. */
    waiters_release(&ws, take(&ws, "z"));
    (void)take(&ws, NULL);
    assert_true(waiters_check(&ws));
    assert_int_equal(ws.keys, 0);
    waiters_free(&ws);
}

static void test_databases(void **state)
{
    (void)state;
    struct waiters ws;
    struct waiting a = {.type = VALUE_LIST}, b = a;
    waiters_init(&ws);
    struct db_key one = db_key(1, bytes_of("k")), two = db_key(2, bytes_of("k"));
    assert_true(waiters_try_add(&ws, &a, &one, 1) && waiters_try_add(&ws, &b, &two, 1));
    waiters_ready_db(&ws, 0);
    assert_null(waiters_take_ready(&ws));
    waiters_ready_db(&ws, 2);
    struct wait_key *k = waiters_take_ready(&ws);
    assert_int_equal(waiters_address(k).db, 2);
    expect_first(k, VALUE_LIST, &b, 1);
    waiters_release(&ws, k);
    assert_null(waiters_take_ready(&ws));
    waiters_free(&ws); /* The remaining waiters are forgotten. */
    assert_null(a.entries);
}

/* Many keys and waiters are added and removed. Each key's first waiter must be the one that arrived
 * first. */
static void test_against_a_model(void **state)
{
    (void)state;
    enum { WAITERS = 64, KEYS = 40, STEPS = 20000 };
    static struct waiting who[WAITERS];
    static uint64_t came[WAITERS][KEYS]; /* 0 if the waiter does not wait for the key */
    struct waiters ws;
    struct rng rng;
    waiters_init(&ws);
    rng_seed(&rng, 5);
    for (uint64_t step = 1; step <= STEPS; step++) {
        uint32_t i = (uint32_t)rng_below(&rng, WAITERS), k = (uint32_t)rng_below(&rng, KEYS);
        char name[16];
        snprintf(name, sizeof name, "key %u", k);
        struct db_key key = key_of(name);
        if (rng_below(&rng, 4) == 0) {
            waiters_drop(&ws, &who[i]);
            memset(came[i], 0, sizeof came[i]);
        } else {
            who[i].type = VALUE_LIST;
            assert_true(waiters_try_add(&ws, &who[i], &key, i));
            if (came[i][k] == 0) came[i][k] = step;
        }
        if (step % 16 == 0) assert_true(waiters_check(&ws));
        const struct waiting *first = NULL;
        uint64_t since = UINT64_MAX;
        for (uint32_t w = 0; w < WAITERS; w++)
            if (came[w][k] != 0 && came[w][k] < since) {
                since = came[w][k];
                first = &who[w];
            }
        waiters_ready(&ws, &key);
        struct wait_key *found = waiters_take_ready(&ws);
        assert_true((found == NULL) == (first == NULL));
        if (found == NULL) continue;
        expect_first(found, VALUE_LIST, first, (uint32_t)(first - who));
        waiters_release(&ws, found);
    }
    waiters_free(&ws);
}

static void test_survives_every_failure(void **state)
{
    (void)state;
    uint64_t before = mem_live_bytes(MEM_EXEC);
    bool fired = true;
    for (uint32_t nth = 1; fired; nth++) {
        struct waiters ws;
        struct waiting who[40];
        memset(who, 0, sizeof who);
        waiters_init(&ws);
        mem_fault_arm(nth);
        bool ok = true;
        for (uint32_t i = 0; i < 40; i++) {
            char name[16];
            snprintf(name, sizeof name, "key %u", i / 2);
            struct db_key key = key_of(name);
            uint32_t count = ws.count;
            bool added = waiters_try_add(&ws, &who[i], &key, i);
            assert_int_equal(ws.count, count + added);
            assert_true((who[i].entries != NULL) == added);
            ok &= added;
        }
        fired = mem_fault_disarm();
        assert_true(ok != fired);
        assert_true(waiters_check(&ws));
        for (uint32_t i = 0; i < 40; i++)
            waiters_drop(&ws, &who[i]);
        assert_int_equal(ws.keys, 0);
        waiters_free(&ws);
        assert_int_equal(mem_live_bytes(MEM_EXEC), before);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_order_of_coming),
        cmocka_unit_test(test_order_of_becoming_ready),
        cmocka_unit_test(test_databases),
        cmocka_unit_test(test_against_a_model),
        cmocka_unit_test(test_survives_every_failure),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
