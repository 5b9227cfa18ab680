/* A snapshot walk returns every key once, as it was when the walk began, whatever happens to the
 * keys meanwhile. */
#include "shard/db/db.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "shard/base/num.h"
#include "shard/types/str.h"
#include "tests/lib/draws.h"

enum { KEYS = 6000, DATABASES = 3 };

/* The model's values, now and when the walk began, indexed by database and key. 0 means absent. */
static uint32_t now[DATABASES][KEYS], was[DATABASES][KEYS];
static bool seen[DATABASES][KEYS];

static struct db_key key_of(uint8_t db, uint32_t n, char room[32])
{
    /* Every second key is in one slot, whose table grows and shrinks by many buckets. */
    (void)snprintf(room, 32, n % 2 == 0 ? "{one}%u" : "key:%u", n);
    return db_key(db, bytes_of(room));
}

static void set(struct keyspace *ks, uint8_t db, uint32_t n, uint32_t value)
{
    char room[32], text[16];
    struct db_key key = key_of(db, n, room);
    struct db_entry e;
    db_open(ks, &key, &e);
    assert_true((e.record != NULL) == (now[db][n] != 0));
    struct bytes v = bytes_view(text, (size_t)snprintf(text, sizeof text, "v%u", value));
    if (value == 0 && e.record != NULL) {
        record_free(e.record);
        e.record = NULL;
    } else if (value != 0 && e.record != NULL) {
        assert_true(str_try_set(&e.record, v, -1));
    } else if (value != 0) {
        e.record = str_try_new(key.name, v, -1);
    }
    assert_true(db_commit(ks, &key, &e));
    now[db][n] = value;
}

static void save(void *ctx, uint8_t db, uint16_t slot, const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX], name[32];
    struct bytes key = record_key(r), v = str_view(r, tmp);
    uint64_t n = 0, value = 0;
    assert_ptr_equal(ctx, seen);
    assert_true(key.len < sizeof name);
    memcpy(name, key.data, key.len);
    name[key.len] = 0;
    assert_int_equal(slot, slot_of_key(key));
    n = strtoul(strpbrk(name, ":}") + 1, NULL, 10);
    assert_true(num_parse_u64(bytes_view(v.data + 1, v.len - 1), &value));
    assert_true(n < KEYS);
    assert_int_equal(value, was[db][n]);
    assert_false(seen[db][n]);
    seen[db][n] = true;
}

static bool is_odd(const void *ctx, uint16_t slot)
{
    (void)ctx;
    return slot % 2 == 1;
}

struct world {
    struct keyspace *ks;
    /* Flushed databases, which are freed while the walk continues. */
    struct db_garbage *garbage[8];
    struct rng rng;
};

static void keep(struct world *w, struct db_garbage *g)
{
    uint32_t i = 0;
    while (i < 7 && w->garbage[i] != NULL)
        i++;
    while (w->garbage[i] != NULL)
        if (db_garbage_free_slice(w->garbage[i], 100)) w->garbage[i] = NULL;
    w->garbage[i] = g;
}

static void free_some(struct world *w, uint32_t items)
{
    for (uint32_t i = 0; i < 8; i++)
        if (w->garbage[i] != NULL && db_garbage_free_slice(w->garbage[i], items))
            w->garbage[i] = NULL;
}

/* Flushes or swaps databases, in all slots or in some. */
static void change_much(struct world *w)
{
    uint8_t a = (uint8_t)rng_below(&w->rng, DATABASES), b = (uint8_t)rng_below(&w->rng, DATABASES);
    bool some = rng_below(&w->rng, 3) == 0, swaps = rng_below(&w->rng, 2) == 0;
    char room[32];
    if (swaps && some)
        db_swap_slots(w->ks, a, b, is_odd, NULL);
    else if (swaps)
        db_swap(w->ks, a, b);
    else
        keep(w, some ? db_detach_slots(w->ks, a, is_odd, NULL) : db_detach(w->ks, a));
    for (uint32_t n = 0; n < KEYS; n++) {
        if (some && key_of(0, n, room).slot % 2 == 0) continue;
        uint32_t of_a = now[a][n];
        now[a][n] = swaps ? now[b][n] : 0;
        if (swaps) now[b][n] = of_a;
    }
}

static void change(struct world *w, uint32_t ops)
{
    /* Depending on this rate, the tables grow or shrink. */
    uint64_t removes = 20 + 60 * rng_below(&w->rng, 2);
    for (uint32_t i = 0; i < ops; i++) {
        uint8_t db = (uint8_t)(rng_below(&w->rng, 5) % DATABASES);
        bool gone = rng_below(&w->rng, 100) < removes;
        set(w->ks, db, (uint32_t)rng_below(&w->rng, KEYS),
            gone ? 0 : 1 + (uint32_t)rng_below(&w->rng, 1000000));
    }
}

static void begin(struct world *w)
{
    memcpy(was, now, sizeof was);
    memset(seen, 0, sizeof seen);
    db_walk_begin(w->ks, save, seen);
}

static void check_seen(void)
{
    for (uint32_t d = 0; d < DATABASES; d++)
        for (uint32_t n = 0; n < KEYS; n++)
            assert_int_equal(seen[d][n], was[d][n] != 0);
}

static void test_as_it_was(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= draws_of(10); seed++) {
        struct world w = {.ks = keyspace_new(DATABASES)};
        rng_seed(&w.rng, seed);
        memset(now, 0, sizeof now);
        change(&w, (uint32_t)rng_below(&w.rng, 3 * KEYS));
        for (uint32_t round = 0; round < 4; round++) {
            begin(&w);
            while (db_walk_step(w.ks, 1 + (uint32_t)rng_below(&w.rng, 200))) {
                change(&w, (uint32_t)rng_below(&w.rng, 300));
                if (rng_below(&w.rng, 12) == 0) change_much(&w);
                free_some(&w, 1 + (uint32_t)rng_below(&w.rng, 500));
            }
            check_seen();
            assert_true(keyspace_check(w.ks));
        }
        for (uint32_t i = 0; i < 100; i++)
            free_some(&w, UINT32_MAX);
        keyspace_free(w.ks);
    }
}

static void test_given_up(void **state)
{
    (void)state;
    struct world w = {.ks = keyspace_new(DATABASES)};
    rng_seed(&w.rng, 7);
    memset(now, 0, sizeof now);
    change(&w, 2 * KEYS);
    begin(&w);
    assert_true(db_walk_step(w.ks, 100));
    db_walk_give_up(w.ks);
    memset(seen, 1, sizeof seen); /* Any further key would count as seen twice. */
    change(&w, KEYS);
    while (db_walk_step(w.ks, 100))
        continue;
    assert_true(keyspace_check(w.ks));
    begin(&w);
    change(&w, KEYS);
    while (db_walk_step(w.ks, 100))
        continue;
    check_seen();
    keyspace_free(w.ks);
}

static void test_of_nothing(void **state)
{
    (void)state;
    struct keyspace *ks = keyspace_new(DATABASES);
    db_walk_begin(ks, save, seen);
    assert_false(db_walk_step(ks, 1));
    db_walk_begin(ks, save, seen);
    assert_false(db_walk_step(ks, 1));
    keyspace_free(ks);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_as_it_was),
        cmocka_unit_test(test_given_up),
        cmocka_unit_test(test_of_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
