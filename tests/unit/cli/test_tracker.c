/* Tests which follower of an import may write a slot when the followed nodes change their groups. */
#include "cli/copy/tracker.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

enum { NO_GROUP, FIRST, SECOND, THIRD };
#define MOVED_SLOTS 100u

static struct tracker giver, taker;

/* Returns a landmark in which `owner` has the lowest slots, and FIRST has the others. */
static struct bytes owners(uint64_t version, uint64_t own_group, uint64_t owner)
{
    static struct {
        struct landmark_owners head;
        struct landmark_run runs[2];
    } l;
    l.head = (struct landmark_owners){version, own_group};
    l.runs[0] = (struct landmark_run){MOVED_SLOTS, owner};
    l.runs[1] = (struct landmark_run){SLOT_COUNT, FIRST};
    return bytes_view(&l, sizeof l);
}

static int end_both(void **state)
{
    (void)state;
    tracker_end(&giver);
    tracker_end(&taker);
    return 0;
}

static void test_a_node_gets_its_group_after_its_snapshot(void **state)
{
    for (int run = 0; run < 4; run++) {
        tracker_begin(&giver, owners(1, FIRST, FIRST));
        tracker_begin(&taker, owners(1, run & 1 ? THIRD : NO_GROUP, FIRST));
        /* A node may skip the map in which its group has no slots yet. */
        if (run & 2) assert_true(tracker_take_owners(&taker, owners(2, SECOND, FIRST), false));
        assert_false(tracker_take_owners(&taker, owners(3, SECOND, SECOND), false));
        assert_true(tracker_take_owners(&giver, owners(3, FIRST, SECOND), false));
        assert_true(tracker_take_owners(&taker, owners(3, SECOND, SECOND), false));
        assert_int_equal(slot_set_count(&taker.live), MOVED_SLOTS);
        assert_int_equal(slot_set_count(&giver.live), SLOT_COUNT - MOVED_SLOTS);
        (void)end_both(state);
    }
}

static void test_a_node_that_becomes_a_replica_gets_no_slots(void **state)
{
    (void)state;
    tracker_begin(&giver, owners(1, FIRST, FIRST));
    tracker_begin(&taker, owners(1, SECOND, FIRST));
    assert_true(tracker_take_owners(&taker, owners(2, FIRST, FIRST), false));
    assert_int_equal(slot_set_count(&taker.owned), 0);
}

/* The slots go to SECOND and come back. Its follower begins with a snapshot from after both moves,
 * or after a third, and does so before or while the other follower waits. */
static void test_nobody_waits_for_a_move_that_a_snapshot_has_skipped(void **state)
{
    for (int run = 0; run < 4; run++) {
        uint64_t version = run & 1 ? 5 : 3, owner = run & 1 ? SECOND : FIRST;
        tracker_begin(&taker, owners(1, FIRST, FIRST));
        tracker_begin(&giver, owners(run & 2 ? version : 1, SECOND, run & 2 ? owner : FIRST));
        assert_true(tracker_take_owners(&taker, owners(2, FIRST, SECOND), false));
        if (!(run & 2)) {
            assert_false(tracker_take_owners(&taker, owners(4, FIRST, FIRST), false));
            tracker_begin(&giver, owners(version, SECOND, owner));
        }
        assert_true(tracker_take_owners(&taker, owners(4, FIRST, FIRST), false));
        assert_int_equal(slot_set_count(&taker.wanted), MOVED_SLOTS);
        assert_int_equal(slot_set_count(&taker.live), SLOT_COUNT - MOVED_SLOTS);
        (void)end_both(state);
    }
}

static void test_slots_that_were_copied_again_are_followed_from_any_offset(void **state)
{
    (void)state;
    for (uint64_t offset = 0; offset < 2; offset++) {
        tracker_begin(&taker, owners(1, SECOND, SECOND));
        tracker_spoil(&taker, &taker.owned);
        struct slot_set again = tracker_next_copy(&taker);
        tracker_begin_copy(&taker, &again, owners(1, SECOND, SECOND), offset);
        assert_int_equal(slot_set_count(&taker.live), 0);
        tracker_reach(&taker, offset);
        assert_int_equal(slot_set_count(&taker.live), MOVED_SLOTS);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_a_node_gets_its_group_after_its_snapshot, end_both),
        cmocka_unit_test_teardown(test_a_node_that_becomes_a_replica_gets_no_slots, end_both),
        cmocka_unit_test_teardown(test_nobody_waits_for_a_move_that_a_snapshot_has_skipped,
                                  end_both),
        cmocka_unit_test_teardown(test_slots_that_were_copied_again_are_followed_from_any_offset,
                                  end_both),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
