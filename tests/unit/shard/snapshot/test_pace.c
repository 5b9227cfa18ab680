/* When a snapshot pauses for the shard's clients. */
#include "shard/snapshot/pace.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

struct run {
    struct snap_pace pace;
    struct snap_progress at;
};

static struct run begin(uint32_t slices_per_ms)
{
    struct run r = {.at = {.now_ms = 5000, .commands = 700, .wal_bytes = 900000}};
    snap_pace_begin(&r.pace, slices_per_ms, r.at);
    return r;
}

/* Runs a slice that saves `kib`, after `ms` in which clients sent `commands`. Returns the pause. */
static uint32_t slice(struct run *r, uint32_t ms, uint32_t commands, uint32_t kib)
{
    r->at.now_ms += ms;
    r->at.commands += commands;
    r->at.saved_bytes += kib << 10;
    return snap_pace_pause_ms(&r->pace, r->at);
}

static void test_few_commands_cause_no_pause(void **state)
{
    (void)state;
    struct run r = begin(1);
    for (uint32_t i = 0; i < 1000; i++)
        assert_int_equal(slice(&r, 1, 1, 16), 0);
    r.at.commands = 0; /* CONFIG RESETSTAT */
    assert_int_equal(slice(&r, 1, 0, 16), 0);
}

static void test_it_pauses_at_once_and_outlasts_a_short_silence(void **state)
{
    (void)state;
    struct run r = begin(1);
    assert_int_equal(slice(&r, 0, 16, 16), 1);
    for (uint32_t i = 0; i < 20; i++)
        assert_int_equal(slice(&r, 1, 0, 16), 1);
    assert_int_equal(slice(&r, 20, 0, 16), 0);
}

static void test_pauses_follow_the_slices_and_the_bytes(void **state)
{
    (void)state;
    struct run r = begin(3);
    assert_int_equal(slice(&r, 0, 100, 1), 0);
    assert_int_equal(slice(&r, 0, 0, 1), 0);
    assert_int_equal(slice(&r, 0, 0, 1), 1);
    assert_int_equal(slice(&r, 1, 100, 4 * 48), 4);
    assert_int_equal(slice(&r, 4, 100, 100000), 8);
}

static void test_it_does_not_pause_behind_the_wal(void **state)
{
    (void)state;
    struct run r = begin(1);
    r.at.wal_bytes += 10 << 10;
    assert_int_equal(slice(&r, 0, 100, 16), 0);
    assert_int_equal(slice(&r, 0, 100, 16), 0);
    assert_int_equal(slice(&r, 0, 100, 16), 3);
    assert_int_equal(snap_pace_slice_us(&r.pace, 50), 50);
    r.at.wal_bytes += 1 << 20;
    assert_int_equal(slice(&r, 0, 100, 16), 0);
    assert_int_equal(snap_pace_slice_us(&r.pace, 50), 200);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_few_commands_cause_no_pause),
        cmocka_unit_test(test_it_pauses_at_once_and_outlasts_a_short_silence),
        cmocka_unit_test(test_pauses_follow_the_slices_and_the_bytes),
        cmocka_unit_test(test_it_does_not_pause_behind_the_wal)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
