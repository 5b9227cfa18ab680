/* Compares the keyspace with a plain array of keys. Both get the same changes and must give the
 * same answers, and all counts and expiry times are checked after each phase. */
#include "shard/db/db.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "shard/types/hash.h"
#include "shard/types/str.h"
#include "tests/lib/draws.h"

enum { KEYS_MAX = 120000, DATABASES = 3 };

struct shadow {
    char name[24];
    struct db_key key[DATABASES];
    bool present[DATABASES];
    int64_t expire_ms[DATABASES];
    uint32_t version[DATABASES]; /* A key's value is its name and this version. */
    uint32_t seen;
};

static struct shadow *keys;
static uint32_t key_count;
static uint64_t data_before;

/* Creates the test keys. Every fourth one has the same hash tag, so one slot holds a quarter of
 * them. */
static void keys_make(uint32_t count)
{
    key_count = count;
    memset(keys, 0, count * sizeof *keys);
    for (uint32_t n = 0; n < count; n++) {
        struct shadow *k = &keys[n];
        (void)snprintf(k->name, sizeof k->name, n % 4 == 0 ? "{one}%u" : "key:%u", n);
        for (uint8_t d = 0; d < DATABASES; d++)
            k->key[d] = db_key(d, bytes_of(k->name));
    }
}

static struct keyspace *start(uint32_t count)
{
    data_before = mem_live_bytes(MEM_DATA) + mem_live_bytes(MEM_TABLE);
    keys_make(count);
    return keyspace_new(DATABASES);
}

static void end(struct keyspace *ks)
{
    keyspace_free(ks);
    assert_int_equal(mem_live_bytes(MEM_DATA) + mem_live_bytes(MEM_TABLE), data_before);
}

static struct bytes value_of(const struct shadow *k, uint8_t d, char room[200])
{
    int len = snprintf(room, 200, "%s is at version %u%*s", k->name, k->version[d],
                       (int)(k->version[d] * 7 % 100), "");
    return bytes_view(room, (size_t)len);
}

static bool set(struct keyspace *ks, uint32_t n, uint8_t d, int64_t expire_ms)
{
    struct shadow *k = &keys[n];
    struct db_entry e;
    char room[200];
    db_open(ks, &k->key[d], &e);
    assert_true((e.record != NULL) == k->present[d]);
    k->version[d]++;
    struct bytes value = value_of(k, d, room);
    if (e.record != NULL) {
        if (!str_try_set(&e.record, value, expire_ms)) goto out_failed;
        assert_true(db_commit(ks, &k->key[d], &e));
    } else {
        e.record = str_try_new(bytes_of(k->name), value, expire_ms);
        if (e.record == NULL) goto out_failed;
        if (!db_commit(ks, &k->key[d], &e)) {
            record_free(e.record);
            goto out_failed;
        }
    }
    k->present[d] = true;
    k->expire_ms[d] = expire_ms;
    return true;
out_failed:
    k->version[d]--;
    return false;
}

static void remove_key(struct keyspace *ks, uint32_t n, uint8_t d)
{
    struct shadow *k = &keys[n];
    struct db_entry e;
    db_open(ks, &k->key[d], &e);
    assert_true((e.record != NULL) == k->present[d]);
    if (e.record != NULL) record_free(e.record);
    e.record = NULL;
    assert_true(db_commit(ks, &k->key[d], &e));
    k->present[d] = false;
}

static void set_expire(struct keyspace *ks, uint32_t n, uint8_t d, int64_t expire_ms)
{
    struct shadow *k = &keys[n];
    struct db_entry e;
    db_open(ks, &k->key[d], &e);
    if (e.record == NULL) return;
    if (record_try_set_expire(&e.record, expire_ms)) k->expire_ms[d] = expire_ms;
    assert_true(db_commit(ks, &k->key[d], &e));
}

static void check_key(const struct keyspace *ks, const struct shadow *k, uint8_t d)
{
    char room[200], tmp[NUM_I64_TEXT_MAX];
    const struct table_bucket *bucket = db_prefetch_bucket(ks, &k->key[d]);
    uint64_t hash = k->key[d].hash;
    db_prefetch_records(&bucket, &hash, 1);
    const struct record *r = db_find(ks, &k->key[d]);
    assert_true((r != NULL) == k->present[d]);
    if (r == NULL) return;
    assert_true(bytes_equal(str_view(r, tmp), value_of(k, d, room)));
    assert_int_equal(record_expire_ms(r), k->expire_ms[d]);
}

static void check_all(struct keyspace *ks)
{
    assert_true(keyspace_check(ks));
    for (uint8_t d = 0; d < DATABASES; d++) {
        uint64_t count = 0, expires = 0;
        for (uint32_t n = 0; n < key_count; n++) {
            check_key(ks, &keys[n], d);
            count += keys[n].present[d];
            expires += keys[n].present[d] && keys[n].expire_ms[d] != -1;
        }
        assert_int_equal(db_count(ks, d), count);
        assert_int_equal(db_count_expires(ks, d), expires);
    }
}

/* ---- model */

struct expiry {
    struct keyspace *ks;
    int64_t now_ms;
    uint64_t count;
};

static uint32_t number_of(const struct record *r)
{
    struct bytes name = record_key(r);
    return (uint32_t)strtoul((const char *)name.data + (name.data[0] == '{' ? 5 : 4), NULL, 10);
}

static void expire_one(void *ctx, uint8_t d, uint16_t slot, struct record *r)
{
    struct expiry *x = ctx;
    assert_true(record_expired(r, x->now_ms));
    assert_int_equal(slot_of_key(record_key(r)), slot);
    /* The key's name has no terminator, but strtoul stops at the first letter of the value that
     * follows it. */
    uint32_t n = number_of(r);
    assert_true(keys[n].present[d] && keys[n].expire_ms[d] <= x->now_ms);
    remove_key(x->ks, n, d);
    x->count++;
}

/* Expires keys until none is due. Exactly the due keys must be found, however small max_buckets
 * is. */
static void expire_all(struct keyspace *ks, int64_t now_ms, uint32_t max_buckets)
{
    uint64_t due = 0;
    for (uint32_t n = 0; n < key_count; n++) {
        for (uint8_t d = 0; d < DATABASES; d++) {
            due +=
                keys[n].present[d] && keys[n].expire_ms[d] != -1 && keys[n].expire_ms[d] <= now_ms;
        }
    }
    struct expiry x = {.ks = ks, .now_ms = now_ms};
    while (db_expire_due(ks, now_ms, max_buckets, expire_one, &x))
        continue;
    assert_int_equal(x.count, due);
}

/* Swaps two databases in the model: in all slots if `odd` is 0, and only in the odd slots if it is
 * 1. */
static void swap_shadows(uint8_t a, uint8_t b, uint32_t odd)
{
    for (uint32_t n = 0; n < key_count; n++) {
        if (keys[n].key[a].slot % 2 < odd) continue;
        struct shadow was = keys[n];
        keys[n].present[a] = was.present[b];
        keys[n].present[b] = was.present[a];
        keys[n].expire_ms[a] = was.expire_ms[b];
        keys[n].expire_ms[b] = was.expire_ms[a];
        keys[n].version[a] = was.version[b];
        keys[n].version[b] = was.version[a];
    }
}

static void flush(struct keyspace *ks, uint8_t d, uint32_t slice)
{
    bool was_empty = db_count(ks, d) == 0;
    struct db_garbage *g = db_detach(ks, d);
    assert_true(g != NULL || was_empty);
    for (uint32_t n = 0; n < key_count; n++)
        keys[n].present[d] = false;
    assert_int_equal(db_count(ks, d), 0);
    if (key_count > 0) assert_true(set(ks, 0, d, -1)); /* The database can be used at once. */
    while (g != NULL && !db_garbage_free_slice(g, slice))
        continue;
}

/* Selects the odd slots, as for a shard that owns only some slots. Keys in the other slots must
 * stay. */
static bool is_odd(const void *ctx, uint16_t slot)
{
    (void)ctx;
    return slot % 2 == 1;
}

static void swap_odd_slots(struct keyspace *ks, uint8_t a, uint8_t b)
{
    db_swap_slots(ks, a, b, is_odd, NULL);
    if (a != b) swap_shadows(a, b, 1);
}

static void flush_odd_slots(struct keyspace *ks, uint8_t d)
{
    struct db_garbage *g = db_detach_slots(ks, d, is_odd, NULL);
    for (uint32_t n = 0; n < key_count; n++) {
        if (keys[n].key[d].slot % 2 == 1) keys[n].present[d] = false;
    }
    while (g != NULL && !db_garbage_free_slice(g, 50))
        continue;
}

static void run_model(uint32_t count, uint32_t ops, uint64_t seed)
{
    struct rng rng;
    rng_seed(&rng, seed);
    struct keyspace *ks = start(count);
    int64_t now_ms = INT64_C(1700000000000);
    for (uint32_t op = 0; op < ops; op++) {
        uint32_t n = (uint32_t)rng_below(&rng, count);
        uint8_t d = (uint8_t)(rng_below(&rng, 4) % DATABASES);
        int64_t expire_ms = rng_below(&rng, 2) ? now_ms + (int64_t)rng_below(&rng, 200000) : -1;
        bool growing = op / (ops / 4) % 2 == 0;
        uint64_t what = rng_below(&rng, 100);
        if (what < (growing ? 60u : 10u))
            assert_true(set(ks, n, d, expire_ms));
        else if (what < 90)
            remove_key(ks, n, d);
        else
            set_expire(ks, n, d, expire_ms);
        if (op % (ops / 40) == 7) {
            now_ms += (int64_t)rng_below(&rng, 9000);
            expire_all(ks, now_ms, 1 + (uint32_t)rng_below(&rng, 50));
        }
        if (op % (ops / 8) == 9) check_all(ks);
        if (op % (ops / 5) == 11) {
            db_swap(ks, 0, d);
            swap_shadows(0, d, 0);
        }
        if (op % (ops / 5) == 12) swap_odd_slots(ks, 0, d);
        if (op % (ops / 3) == 12) flush_odd_slots(ks, d);
        if (op % (ops / 3) == 13) flush(ks, d, 1 + (uint32_t)rng_below(&rng, 100));
    }
    check_all(ks);
    end(ks);
}

static void test_model_small(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 12; seed += draws_stride(5))
        run_model(5 + (uint32_t)(seed * seed * 10), 8000, seed);
}

static void test_model_large(void **state)
{
    (void)state;
    run_model(40000, draws_of(400000), 42);
}

/* ---- expiry */

static void count_one(void *ctx, uint8_t d, uint16_t slot, struct record *r)
{
    (void)d;
    (void)slot;
    (void)r;
    ++*(uint64_t *)ctx;
}

static void test_due_to_the_millisecond(void **state)
{
    (void)state;
    struct keyspace *ks = start(4);
    int64_t at = INT64_C(1700000000123);
    assert_true(set(ks, 0, 0, at));
    uint64_t count = 0;
    for (int64_t now = at - 40; now < at; now++) {
        assert_false(db_expire_due(ks, now, 100, count_one, &count));
        assert_int_equal(count, 0);
    }
    assert_false(db_expire_due(ks, at, 100, count_one, &count));
    assert_int_equal(count, 1);
    /* An expired key that the callback does not delete is offered again, but only once per call, so
     * no call loops for ever. */
    assert_false(db_expire_due(ks, at + 1, 100, count_one, &count));
    assert_int_equal(count, 2);
    end(ks);
}

/* Expiry times are spread over minutes, and each key must be found when it is due. The callback's
 * deletes shrink the tables during the iteration. */
static void test_wheel(void **state)
{
    (void)state;
    struct keyspace *ks = start(KEYS_MAX);
    int64_t now_ms = INT64_C(1700000000000);
    for (uint32_t n = 0; n < KEYS_MAX; n++)
        assert_true(set(ks, n, 0, now_ms + 1 + n % 60000));
    assert_true(keyspace_check(ks));
    assert_true(db_average_ttl_ms(ks, 0, now_ms) > 29000 &&
                db_average_ttl_ms(ks, 0, now_ms) < 31000);
    struct expiry x = {.ks = ks};
    for (uint32_t tick = 1; tick <= 60; tick++) {
        x.now_ms = now_ms + tick * 1000;
        while (db_expire_due(ks, x.now_ms, 64, expire_one, &x))
            continue;
        assert_int_equal(x.count, KEYS_MAX / 60 * tick);
    }
    assert_int_equal(db_count(ks, 0), 0);
    assert_int_equal(db_count_expires(ks, 0), 0);
    assert_int_equal(db_average_ttl_ms(ks, 0, now_ms), 0);
    assert_true(keyspace_check(ks));
    end(ks);
}

/* All deadlines must be found although years pass, the clock jumps back, and deadlines exceed 32
 * bits of units. */
static void test_epochs(void **state)
{
    (void)state;
    static const int64_t years[] = {0, 1, 2, 3, 10, 80, 5000};
    const int64_t year_ms = INT64_C(365) * 86400 * 1000;
    struct keyspace *ks = start(20000);
    int64_t start_ms = INT64_C(1700000000000);
    struct rng rng;
    rng_seed(&rng, 8);
    /* The first expiry time is 5,000 years away, which makes it a useless base for the later
     * ones. */
    assert_true(set(ks, 0, 0, start_ms + 5000 * year_ms));
    for (uint32_t n = 1; n < 20000; n++) {
        int64_t at =
            start_ms + years[n % COUNT_OF(years)] * year_ms + (int64_t)rng_below(&rng, 1000000);
        assert_true(set(ks, n, 0, at));
    }
    assert_true(set(ks, 1, 0, -1000)); /* This deadline is deliberately far in the past. */
    expire_all(ks, start_ms, 10);
    expire_all(ks, start_ms - 3 * year_ms, 10);
    for (int64_t month = 0; month < 150; month++) {
        expire_all(ks, start_ms + month * year_ms / 12, 1000);
        if (month % 30 == 0) assert_true(keyspace_check(ks));
    }
    expire_all(ks, start_ms + 81 * year_ms, 1000);
    expire_all(ks, start_ms + 5001 * year_ms, 1000);
    assert_int_equal(db_count(ks, 0), 0);
    end(ks);
}

/* If many keys have a TTL but none is due, the expiry cycle examines only the buckets of the
 * current moment. */
static void test_nothing_due_looks_at_nothing(void **state)
{
    (void)state;
    struct keyspace *ks = start(KEYS_MAX);
    int64_t now_ms = INT64_C(1700000000000);
    for (uint32_t n = 0; n < KEYS_MAX; n++)
        assert_true(set(ks, n, 0, now_ms + 3600000 + n));
    uint64_t count = 0;
    for (int64_t t = 0; t < 3600000 - 16; t += 60000) {
        /* A budget of 0 buckets is enough. */
        assert_false(db_expire_due(ks, now_ms + t, 0, count_one, &count));
    }
    assert_int_equal(count, 0);
    end(ks);
}

/* ---- walks */

static void see(void *ctx, struct record *r)
{
    (void)ctx;
    keys[number_of(r)].seen++;
}

static void test_scan_still(void **state)
{
    (void)state;
    static const uint32_t counts[] = {0, 1, 100, 30000};
    for (size_t i = 0; i < COUNT_OF(counts); i++) {
        struct keyspace *ks = start(counts[i]);
        for (uint32_t n = 0; n < counts[i]; n++)
            assert_true(set(ks, n, 1, -1));
        uint64_t cursor = 0;
        do {
            uint64_t next = db_scan(ks, 1, cursor, see, NULL);
            assert_true(next == 0 || next > cursor);
            assert_true(next < UINT64_C(1) << 63);
            cursor = next;
        } while (cursor != 0);
        for (uint32_t n = 0; n < counts[i]; n++)
            assert_int_equal(keys[n].seen, 1);
        assert_int_equal(db_scan(ks, 0, 0, see, NULL), 0);
        end(ks);
    }
}

static void test_scan_guarantee(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 17);
    for (uint32_t round = 0; round < draws_usual_or_full(5, 30); round++) {
        struct keyspace *ks = start(6000);
        bool present = rng_below(&rng, 2);
        /* Keys below 2000 stay; the others come and go between the calls. */
        for (uint32_t n = 0; n < 6000; n++) {
            if (n < 2000 || present) assert_true(set(ks, n, 0, -1));
        }
        uint64_t cursor = 0;
        do {
            cursor = db_scan(ks, 0, cursor, see, NULL);
            for (uint64_t i = rng_below(&rng, 12); i > 0; i--) {
                uint32_t n = 2000 + (uint32_t)rng_below(&rng, 4000);
                if (present)
                    remove_key(ks, n, 0);
                else
                    assert_true(set(ks, n, 0, -1));
            }
            if (rng_below(&rng, 500) == 0) present = !present;
        } while (cursor != 0);
        for (uint32_t n = 0; n < 2000; n++)
            assert_true(keys[n].seen >= 1);
        end(ks);
    }
}

static void test_scan_cursors(void **state)
{
    (void)state;
    struct keyspace *ks = start(2000);
    for (uint32_t n = 0; n < 2000; n++)
        assert_true(set(ks, n, 0, -1));
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot += 97) {
        assert_int_equal(db_scan_slot(db_scan_from_slot((uint16_t)slot)), slot);
        uint64_t next = db_scan(ks, 0, db_scan_from_slot((uint16_t)slot), see, NULL);
        assert_true(next == 0 || db_scan_slot(next) >= slot);
        assert_true(next == 0 || db_slot_count(ks, 0, db_scan_slot(next)) > 0);
    }
    struct rng rng;
    rng_seed(&rng, 4);
    for (uint32_t i = 0; i < 2000; i++) { /* A client can send any cursor. */
        uint64_t cursor = rng_next(&rng) >> rng_below(&rng, 64);
        assert_true(db_scan_slot(cursor) < SLOT_COUNT);
        (void)db_scan(ks, 0, cursor, see, NULL);
    }
    end(ks);
}

static void test_slot_each(void **state)
{
    (void)state;
    struct keyspace *ks = start(4000);
    for (uint32_t n = 0; n < 4000; n++)
        assert_true(set(ks, n, 2, -1));
    uint16_t slot = keys[0].key[2].slot;
    assert_true(db_slot_count(ks, 2, slot) >= 1000);
    db_slot_each(ks, 2, slot, see, NULL);
    for (uint32_t n = 0; n < 4000; n++)
        assert_int_equal(keys[n].seen, keys[n].key[2].slot == slot);
    end(ks);
}

/* A random pick gives every key the same chance, although the slots differ greatly in size. */
static void test_random_is_fair(void **state)
{
    (void)state;
    enum { COUNT = 400, DRAWS = 300 };
    struct keyspace *ks = start(COUNT);
    struct rng rng;
    rng_seed(&rng, 6);
    assert_null(db_random(ks, 0, &rng));
    for (uint32_t n = 0; n < COUNT; n++)
        assert_true(set(ks, n, 0, -1));
    for (uint32_t i = 0; i < COUNT * DRAWS; i++)
        keys[number_of(db_random(ks, 0, &rng))].seen++;
    double chi2 = 0;
    for (uint32_t n = 0; n < COUNT; n++) {
        double off = (double)keys[n].seen - DRAWS;
        chi2 += off * off / DRAWS;
    }
    double k = COUNT - 1;
    assert_true((chi2 - k) * (chi2 - k) <= 25 * 2 * k);
    end(ks);
}

static void see_sampled(void *ctx, uint16_t slot, struct record *r)
{
    uint32_t n = number_of(r), *count = ctx;
    assert_int_equal(slot, keys[n].key[0].slot);
    keys[n].seen++;
    ++*count;
}

/* Every key that may be evicted is sampled sooner or later, wherever it is stored. No other key
 * is. */
static void test_samples(void **state)
{
    (void)state;
    enum { COUNT = 3000, EXPIRING = 40 };
    struct keyspace *ks = start(COUNT);
    struct rng rng;
    rng_seed(&rng, 7);
    uint32_t drawn = 0;
    db_sample(ks, 0, false, 5, &rng, see_sampled, &drawn);
    assert_int_equal(drawn, 0);
    for (uint32_t n = 0; n < COUNT; n++)
        assert_true(set(ks, n, 0, n % (COUNT / EXPIRING) == 0 ? 5000 : -1));
    for (uint32_t i = 0; i < COUNT * 20; i++) {
        drawn = 0;
        db_sample(ks, 0, false, 5, &rng, see_sampled, &drawn);
        assert_true(drawn >= 5);
    }
    for (uint32_t n = 0; n < COUNT; n++) {
        assert_true(keys[n].seen > 0);
        keys[n].seen = 0;
    }
    for (uint32_t i = 0; i < EXPIRING * 200; i++) {
        drawn = 0;
        db_sample(ks, 0, true, 3, &rng, see_sampled, &drawn);
        assert_true(drawn >= 3);
    }
    for (uint32_t n = 0; n < COUNT; n++)
        assert_int_equal(keys[n].seen > 0, n % (COUNT / EXPIRING) == 0);
    end(ks);
}

static void note_slot(void *ctx, uint16_t slot, struct record *r)
{
    (void)r;
    *(uint16_t *)ctx = slot;
}

/* If all keys have a TTL, the slot that has a quarter of them gets a quarter of the samples. */
static void test_expiring_samples_go_where_the_keys_are(void **state)
{
    (void)state;
    enum { COUNT = 3000, DRAWS = 4000 };
    struct keyspace *ks = start(COUNT);
    struct rng rng;
    rng_seed(&rng, 7);
    for (uint32_t n = 0; n < COUNT; n++)
        assert_true(set(ks, n, 0, 5000));
    uint32_t in_large_slot = 0;
    for (uint32_t i = 0; i < DRAWS; i++) {
        uint16_t slot = SLOT_COUNT;
        db_sample(ks, 0, true, 1, &rng, note_slot, &slot);
        in_large_slot += slot == keys[0].key[0].slot;
    }
    assert_in_range(in_large_slot, DRAWS / 5, DRAWS * 3 / 10);
    end(ks);
}

static void test_a_record_is_held_until_it_goes(void **state)
{
    (void)state;
    struct keyspace *ks = start(2);
    assert_true(set(ks, 0, 0, -1));
    const struct db_key *key = &keys[0].key[0];
    const struct record *r = db_find(ks, key);
    assert_true(db_holds(ks, 0, key->slot, key->hash, r));
    assert_false(db_holds(ks, 1, key->slot, key->hash, r));
    assert_false(db_holds(ks, 0, key->slot, key->hash, r + 1));
    remove_key(ks, 0, 0);
    assert_false(db_holds(ks, 0, key->slot, key->hash, r));
    end(ks);
}

/* ---- counters */

/* Returns the data bytes that are accounted to no slot. These are blocks of table headers, which
 * are allocated with their first key and never freed, so each key is added and removed first. */
static int64_t bytes_of_no_slot(struct keyspace *ks, uint32_t count)
{
    for (uint32_t n = 0; n < count; n++) {
        assert_true(set(ks, n, 0, -1));
        remove_key(ks, n, 0);
    }
    return mem_thread_data_bytes() - (int64_t)db_data_bytes(ks);
}

static void test_bytes_per_slot(void **state)
{
    (void)state;
    struct keyspace *ks = start(3000);
    int64_t before = bytes_of_no_slot(ks, 3000);
    for (uint32_t n = 0; n < 3000; n++)
        assert_true(set(ks, n, 0, n % 3 == 0 ? 5000 : -1));
    assert_int_equal(db_data_bytes(ks), mem_thread_data_bytes() - before);
    uint64_t bytes = 0, count = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        struct db_slot_stats s;
        db_slot_stats(ks, (uint16_t)slot, &s);
        bytes += s.bytes;
        count += s.keys;
    }
    assert_int_equal(bytes, db_data_bytes(ks));
    assert_int_equal(count, 3000);
    struct db_slot_stats s;
    uint16_t slot = keys[1].key[0].slot;
    db_slot_stats(ks, slot, &s);
    uint64_t with = s.bytes;
    remove_key(ks, 1, 0);
    db_slot_stats(ks, slot, &s);
    assert_true(s.bytes < with);
    end(ks);
}

/* If two entries are open at once and both see the same change, its bytes must be counted only
 * once. */
static void test_bytes_of_overlapping_entries(void **state)
{
    (void)state;
    struct keyspace *ks = start(8);
    int64_t before = bytes_of_no_slot(ks, 8);
    for (uint32_t n = 1; n < 4; n++)
        assert_true(set(ks, n, 0, -1));
    struct db_entry a, b;
    db_open(ks, &keys[1].key[0], &a);
    db_open(ks, &keys[5].key[0], &b);
    /* This imitates RENAME key:1 key:5. */
    b.record = a.record;
    assert_true(record_try_rename(&b.record, bytes_of(keys[5].name)));
    int64_t moved = (int64_t)record_block_bytes(b.record);
    assert_true(db_commit(ks, &keys[5].key[0], &b));
    a.record = NULL;
    db_move_bytes(ks, &keys[1].key[0], -moved);
    db_move_bytes(ks, &keys[5].key[0], moved);
    assert_true(db_commit(ks, &keys[1].key[0], &a));
    assert_int_equal(db_data_bytes(ks), mem_thread_data_bytes() - before);
    keys[1].present[0] = false;
    assert_null(db_find(ks, &keys[1].key[0]));
    assert_non_null(db_find(ks, &keys[5].key[0]));
    assert_true(keyspace_check(ks));
    end(ks);
}

/* An entry may be committed again and again. */
static void test_commit_again(void **state)
{
    (void)state;
    struct keyspace *ks = start(2);
    const struct db_key *key = &keys[1].key[0];
    struct db_entry e;
    db_open(ks, key, &e);
    assert_true(db_commit(ks, key, &e)); /* An absent key stays absent. */
    e.record = str_try_new(key->name, BYTES_LIT("5"), 1000);
    assert_true(db_commit(ks, key, &e));
    assert_int_equal(db_count_expires(ks, 0), 1);
    assert_true(str_try_append(&e.record, bytes_of(keys[0].name)));
    assert_true(record_try_set_expire(&e.record, -1));
    assert_true(db_commit(ks, key, &e));
    assert_int_equal(db_count_expires(ks, 0), 0);
    assert_ptr_equal(db_find(ks, key), e.record);
    record_free(e.record);
    e.record = NULL;
    assert_true(db_commit(ks, key, &e));
    assert_null(db_find(ks, key));
    e.record = str_try_new(key->name, BYTES_LIT("6"), -1);
    assert_true(db_commit(ks, key, &e));
    assert_int_equal(db_count(ks, 0), 1);
    assert_true(keyspace_check(ks));
    end(ks);
}

/* Frees a flushed database that has a value with many elements. No slice may exceed its budget. */
static void test_garbage_in_slices(void **state)
{
    (void)state;
    enum { FIELDS = 20000, SMALL = 500 };
    struct keyspace *ks = start(SMALL + 1);
    for (uint32_t n = 1; n <= SMALL; n++)
        assert_true(set(ks, n, 0, 1000 + n));
    struct db_entry e;
    db_open(ks, &keys[0].key[0], &e);
    e.record = hash_try_new(bytes_of(keys[0].name), -1);
    char field[24];
    for (uint32_t i = 0; i < FIELDS; i++) {
        int len = snprintf(field, sizeof field, "field:%u", i);
        assert_int_equal(hash_set(&e.record, bytes_view(field, (size_t)len), BYTES_LIT("v")),
                         HASH_ADDED);
    }
    assert_true(db_commit(ks, &keys[0].key[0], &e));
    struct db_garbage *g = db_detach(ks, 0);
    assert_null(db_detach(ks, 0));
    assert_int_equal(db_data_bytes(ks), 0);
    uint64_t data = mem_live_bytes(MEM_DATA);
    uint32_t slices = 0;
    while (!db_garbage_free_slice(g, 100)) {
        assert_true(data - mem_live_bytes(MEM_DATA) <=
                    100 * 200); /* 200 bytes is a generous size for one record. */
        data = mem_live_bytes(MEM_DATA);
        slices++;
    }
    assert_true(slices + 2 >= (FIELDS + SMALL) / 100);
    end(ks);
}

/* ---- failures */

static void test_every_failure_changes_nothing(void **state)
{
    (void)state;
    struct keyspace *ks = start(3000);
    uint32_t failures = 0;
    for (uint32_t n = 0; n < 3000; n++) {
        bool fired = true;
        for (uint32_t nth = 1; fired; nth++) {
            uint64_t count = db_count(ks, 0);
            mem_fault_arm(nth);
            bool ok = set(ks, n, 0, n % 2 ? 100 + (int64_t)n : -1);
            fired = mem_fault_disarm();
            assert_true(ok || fired);
            failures += !ok;
            assert_int_equal(db_count(ks, 0), count + (ok && count == n));
        }
        if (n % 500 == 0) assert_true(keyspace_check(ks));
    }
    assert_true(failures > 3000);
    check_all(ks);
    end(ks);
}

/* ---- stamps */

static void test_stamps(void **state)
{
    (void)state;
    struct keyspace *ks = start(1);
    struct rng rng;
    rng_seed(&rng, 1);
    assert_true(set(ks, 0, 0, -1));
    struct record *r = db_find(ks, &keys[0].key[0]);
    int64_t now_ms = INT64_C(1700000000000);
    db_touch(r, now_ms, &rng);
    assert_int_equal(r->lru[0] | r->lru[1] | r->lru[2], 0);
    db_stamps.mode = DB_STAMP_LRU;
    assert_int_equal(db_idle_ms(r, now_ms), 0);
    db_touch(r, now_ms, &rng);
    assert_int_equal(db_idle_ms(r, now_ms + 90000), 90000);
    assert_int_equal(db_frequency(r, now_ms), 0);
    memset(r->lru, 0, sizeof r->lru);
    db_stamps.mode = DB_STAMP_LFU;
    db_touch(r, now_ms, &rng);
    assert_int_equal(db_frequency(r, now_ms), 5);
    for (uint32_t i = 0; i < 100; i++)
        db_touch(r, now_ms, &rng);
    uint8_t hundred = db_frequency(r, now_ms);
    for (uint32_t i = 0; i < 100000; i++)
        db_touch(r, now_ms, &rng);
    uint8_t many = db_frequency(r, now_ms);
    /* The counter must match the LFU table in redis.conf: about 10 after 100 hits, and about 142
     * after 100,000. */
    assert_in_range(hundred, 7, 13);
    assert_in_range(many, 115, 170);
    assert_int_equal(db_frequency(r, now_ms + 60000 * 10), many - 10);
    assert_int_equal(db_frequency(r, now_ms + 60000 * 1000), 0);
    db_stamps.mode = DB_STAMP_NONE;
    end(ks);
}

static int setup(void **state)
{
    (void)state;
    keys = calloc(KEYS_MAX, sizeof *keys);
    return keys == NULL;
}

static int teardown(void **state)
{
    (void)state;
    free(keys);
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_model_small),
        cmocka_unit_test(test_model_large),
        cmocka_unit_test(test_due_to_the_millisecond),
        cmocka_unit_test(test_wheel),
        cmocka_unit_test(test_epochs),
        cmocka_unit_test(test_nothing_due_looks_at_nothing),
        cmocka_unit_test(test_scan_still),
        cmocka_unit_test(test_scan_guarantee),
        cmocka_unit_test(test_scan_cursors),
        cmocka_unit_test(test_slot_each),
        cmocka_unit_test(test_random_is_fair),
        cmocka_unit_test(test_samples),
        cmocka_unit_test(test_expiring_samples_go_where_the_keys_are),
        cmocka_unit_test(test_a_record_is_held_until_it_goes),
        cmocka_unit_test(test_bytes_per_slot),
        cmocka_unit_test(test_bytes_of_overlapping_entries),
        cmocka_unit_test(test_commit_again),
        cmocka_unit_test(test_garbage_in_slices),
        cmocka_unit_test(test_every_failure_changes_nothing),
        cmocka_unit_test(test_stamps),
    };
    return cmocka_run_group_tests(tests, setup, teardown);
}
