/* The table of key locks against an array of counts. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "shard/base/rng.h"
#include "shard/exec/key_locks.h"

#define KEYS 300u

/* Many keys share their low bits, and some of the probes wrap around. */
static uint64_t hash_of(uint32_t key)
{
    return (uint64_t)key << 32 | (UINT32_MAX - key % 7);
}

static void test_locks_are_counted_by_key_and_kind(void **state)
{
    (void)state;
    uint32_t held[KEYS][LOCK_KINDS] = {{0}};
    struct key_locks locks = {.slots = NULL};
    struct rng rng;
    rng_seed(&rng, 1);
    for (uint32_t step = 0; step < 40000; step++) {
        uint32_t key = (uint32_t)rng_below(&rng, KEYS), count = 0;
        enum key_lock_kind kind = (enum key_lock_kind)rng_below(&rng, LOCK_KINDS);
        if (step / 10000 % 2 == 0 && rng_below(&rng, 3) == 0) {
            key_locks_add(&locks, hash_of(key), kind);
            held[key][kind]++;
        } else if (held[key][kind] > 0) {
            key_locks_remove(&locks, hash_of(key), kind);
            held[key][kind]--;
        }
        for (uint32_t k = 0; step % 64 == 0 && k < KEYS; k++) {
            uint32_t kinds = (held[k][0] > 0 ? 1u : 0) | (held[k][1] > 0 ? 2u : 0);
            assert_int_equal(key_locks_kinds(&locks, hash_of(k)), kinds);
            count += kinds != 0;
        }
        if (step % 64 == 0) assert_int_equal(locks.count, count);
    }
    key_locks_free(&locks);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_locks_are_counted_by_key_and_kind)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
