/* Tests the session table when more nodes come and go than it can hold. */
#include "raftlog/session_priv.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static uint32_t apply(void *ctx, uint64_t index, struct bytes payload)
{
    (void)ctx;
    (void)index;
    (void)payload;
    return 0;
}

/* Proposes a request, and returns the index at which it was applied, by this call or an earlier
 * one. */
static uint64_t propose(struct sessions *ss, uint64_t index, uint64_t node, uint64_t counter)
{
    uint8_t entry[ENVELOPE_BYTES];
    struct rl_result result;
    envelope_put(entry, &(struct rl_request){node, 1, counter, counter}, bytes_view(NULL, 0));
    assert_true(sessions_apply(ss, &(struct rl_machine){.apply = apply}, index,
                               bytes_view(entry, sizeof entry), &result));
    assert_int_equal(result.outcome, RL_APPLIED);
    return result.index;
}

static void test_the_session_idle_longest_makes_room(void **state)
{
    (void)state;
    struct sessions members[2] = {{0}}; /* The second member starts from a snapshot of the first. */
    struct buf snapshot;
    const uint64_t full = RAFT_SESSIONS_MAX;
    for (uint64_t node = 1; node <= full; node++)
        (void)propose(&members[0], node, node, 1);
    (void)propose(&members[0], full + 1, 1, 2);
    buf_init(&snapshot, MEM_TEST);
    sessions_save(&members[0], &snapshot);
    struct bytes saved = buf_bytes(&snapshot);
    assert_true(sessions_load(&members[1], &saved));
    for (struct sessions *ss = members; ss < members + 2; ss++) {
        assert_int_equal(propose(ss, full + 2, full + 1, 1), full + 2);
        assert_int_equal(propose(ss, full + 3, full + 1, 1), full + 2);
        assert_int_equal(propose(ss, full + 4, 1, 2), full + 1);
        assert_int_equal(sessions_incarnation(ss, 2), 0);
        assert_int_equal(ss->count, full);
        sessions_free(ss);
    }
    buf_free(&snapshot);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_the_session_idle_longest_makes_room)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
