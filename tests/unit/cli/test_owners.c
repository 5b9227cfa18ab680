/* Tests which backup part supplies each slot when several parts, from different backups or from
 * replicas, cover the same moment. */
#include "cli/backup/owners.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#define NOBODY (-1)

static void add(struct manifest *m, int64_t from_us, int64_t until_us, const char *slots)
{
    struct group_copy *p = manifest_add_part(m);
    p->from_us = from_us;
    p->until_us = until_us;
    buf_add_bytes(&p->slots, bytes_of(slots));
}

/* Returns a bit mask of the backup parts that supply slot 5 at that time. */
static int givers(const struct manifest *m, int64_t time_us)
{
    struct buf all = {.tag = MEM_TEST};
    int bits = 0, i = 0;
    owners_add(&all, m);
    bool is_whole = owners_resolve(&all, time_us) < 0;
    EACH_IN (const struct candidate, c, &all) {
        bits |= slot_set_has(&c->slots, 5) << i++;
    }
    buf_free(&all);
    return is_whole ? bits : NOBODY;
}

static void test_a_replica_stands_in_only_where_no_primary_reaches(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 20, 90, "10 0 0-9 - -\n60 8 0-9 - -\n");
    add(&m, 10, 40, "10 3 0-9 - -\n");
    assert_int_equal(givers(&m, 30), 2);
    assert_int_equal(givers(&m, 50), 1);
    manifest_part(&m, 1)->until_us = 80; /* The old primary has not noticed that it was replaced. */
    assert_int_equal(givers(&m, 70), 1);
    assert_int_equal(givers(&m, 95), NOBODY);
    manifest_free(&m);
}

static void test_a_staged_slot_counts_only_once_its_owner_has_given_it_up(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n50 6 0-4 - -\n");
    add(&m, 10, 90, "10 3 - - -\n20 4 - 5-9 -\n60 6 5-9 - -\n");
    assert_int_equal(givers(&m, 40), 1);
    assert_int_equal(givers(&m, 55), 2);
    manifest_part(&m, 0)->until_us = 30;
    assert_int_equal(givers(&m, 40), NOBODY);
    manifest_free(&m);
}

static void test_a_slot_that_moves_key_by_key_needs_both_sides(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n");
    add(&m, 10, 50, "10 3 - - -\n20 4 - - 5-5\n");
    assert_int_equal(givers(&m, 40), 3);
    assert_int_equal(givers(&m, 60), NOBODY);
    manifest_free(&m);
}

static void test_a_lost_importer_does_not_count_once_its_replica_saw_the_end(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 90, "10 3 0-5 - -\n20 4 0-5 5-5 -\n40 5 0-4 - -\n");
    add(&m, 10, 45, "10 3 6-9 - -\n20 4 6-9 - 5-5\n");
    add(&m, 40, 90, "20 0 6-9 - 5-5\n40 0 5-9 - -\n50 7 5-9 - -\n");
    assert_int_equal(givers(&m, 30), 3);
    assert_int_equal(givers(&m, 48), 4);
    assert_int_equal(givers(&m, 60), 4);
    manifest_free(&m);
    /* An earlier import by the owner says nothing about this one. */
    add(&m, 10, 90, "10 2 0-4 - 5-5\n15 3 0-9 - -\n55 8 0-9 - -\n");
    add(&m, 10, 50, "10 3 - - -\n20 4 - - 5-5\n");
    assert_int_equal(givers(&m, 60), NOBODY);
    manifest_free(&m);
}

static void test_the_ends_do_not_fit_while_a_slot_moves_key_by_key(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n");
    add(&m, 10, 50, "10 3 - - -\n20 4 - - 5-5\n");
    assert_int_equal(givers(&m, AT_THE_END), NOBODY);
    manifest_free(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n60 4 0-9 5-5 -\n");
    add(&m, 10, 50, "10 3 - - -\n");
    assert_int_equal(givers(&m, 50), 1);
    assert_int_equal(givers(&m, AT_THE_END), NOBODY);
    add(&m, 55, 99, "60 4 - - 5-5\n95 5 5-5 - -\n");
    assert_int_equal(givers(&m, 70), 5);
    assert_int_equal(givers(&m, AT_THE_END), 4);
    manifest_free(&m);
}

static void test_the_last_primary_gives_the_end_even_after_it_was_replaced(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 40, "10 3 0-9 - -\n");
    add(&m, 20, 90, "10 0 0-9 - -\n60 8 0-9 - -\n90 0 0-9 - -\n");
    assert_int_equal(givers(&m, AT_THE_END), 2);
    manifest_free(&m);
}

static void test_a_lost_primary_gives_no_end_of_a_slot_that_was_arriving(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n80 9 0-4 - -\n");
    add(&m, 10, 30, "10 3 - - -\n20 4 - 5-9 -\n");
    assert_int_equal(givers(&m, AT_THE_END), NOBODY);
    manifest_free(&m);
    add(&m, 10, 90, "10 3 0-9 - -\n80 9 0-4 - -\n");
    add(&m, 10, 30, "10 3 - - -\n20 4 - - 5-9\n");
    add(&m, 10, 90, "40 6 - - 5-9\n80 9 5-9 - -\n");
    manifest_part(&m, 2)->base[0] = 'b';
    assert_int_equal(givers(&m, AT_THE_END), NOBODY);
    manifest_part(&m, 1)->replaced_us = 50;
    assert_int_equal(givers(&m, 85), 4);
    assert_int_equal(givers(&m, AT_THE_END), 4);
    manifest_free(&m);
}

static void test_times_become_stamps_across_a_leap(void **state)
{
    (void)state;
    struct manifest m;
    manifest_init(&m);
    add(&m, 10, 2000, "");
    struct group_copy *p = manifest_part(&m, 0);
    buf_add_bytes(&p->clock, BYTES_LIT("10 0\n1050 1000\n"));
    assert_int_equal(part_stamp_of(p, 49), 49);
    assert_int_equal(part_stamp_of(p, 51), 1051);
    assert_int_equal(part_time_of(p, 1051), 51);
    assert_true(part_covers(p, 1000) && !part_covers(p, 1001));
    manifest_free(&m);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_replica_stands_in_only_where_no_primary_reaches),
        cmocka_unit_test(test_a_staged_slot_counts_only_once_its_owner_has_given_it_up),
        cmocka_unit_test(test_a_slot_that_moves_key_by_key_needs_both_sides),
        cmocka_unit_test(test_a_lost_importer_does_not_count_once_its_replica_saw_the_end),
        cmocka_unit_test(test_the_ends_do_not_fit_while_a_slot_moves_key_by_key),
        cmocka_unit_test(test_the_last_primary_gives_the_end_even_after_it_was_replaced),
        cmocka_unit_test(test_a_lost_primary_gives_no_end_of_a_slot_that_was_arriving),
        cmocka_unit_test(test_times_become_stamps_across_a_leap),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
