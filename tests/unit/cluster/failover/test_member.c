/* Steps one member of a group of two, and plays the other member and the Raft log. The lease is long,
 * so a member that waits for a timeout where it should not fails these tests. */
#include "cluster/failover/failover_priv.h"

#include "tests/unit/cluster/tfix.h"

#define LEASE_MS 60000u
#define STEP_MS 25u
#define STEPS 20u
enum { PRIMARY = 1, REPLICA };

struct member {
    struct tworld world;
    struct group *group;
    struct group_report report;
    struct topo_member me;
    uint64_t now_ms;
    struct group_heartbeat heard, sent; /* What the other member says, and what this one said. */
    bool is_other_up, waives_lease, are_shards_busy;
    enum { LOG_DECIDES, LOG_IS_SILENT, LOG_FAILS } log;
    bool loses_entries; /* The Raft log then applies only new epochs. */
    bool has_proposed;
    uint64_t proposed_ms[TOPO_PROMOTE + 1]; /* When each type of entry was last proposed. */
};

static void note_heartbeat(void *ctx, struct topo_id to, const struct group_heartbeat *heartbeat)
{
    (void)to;
    ((struct member *)ctx)->sent = *heartbeat;
}

static bool propose(void *ctx, uint32_t type, const void *body)
{
    struct member *m = ctx;
    assert_in_range(type, 1, TOPO_PROMOTE);
    m->proposed_ms[type] = m->now_ms;
    if (type == TOPO_GROUP_EPOCH || !m->loses_entries)
        tworld_apply(&m->world, &(struct topology_entry){.type = type}, body);
    return m->has_proposed = true;
}

static void obey(void *ctx, const struct group_orders *orders)
{
    struct member *m = ctx;
    if (!m->are_shards_busy) m->report.serial = orders->serial;
}

static void set_lease(void *ctx, uint64_t until_ms)
{
    (void)ctx, (void)until_ms;
}

static void step(struct member *m)
{
    m->heard.history = group_status(m->group).orders->history;
    m->heard.stamp_ms = m->now_ms;
    if (m->is_other_up)
        group_receive(m->group, nid(topo_id_equal(m->me.node, nid(PRIMARY)) ? REPLICA : PRIMARY),
                      &m->heard);
    if (m->has_proposed && m->log != LOG_IS_SILENT) {
        group_proposed(m->group, m->log == LOG_DECIDES);
        m->has_proposed = false;
    }
    m->report.replicas_count = m->is_other_up;
    (void)group_step(m->group, &(struct group_inputs){.now_ms = m->now_ms += STEP_MS,
                                                      .topology = m->world.t,
                                                      .me = m->me,
                                                      .settings.lease_ms = LEASE_MS,
                                                      .waives_lease = m->waives_lease,
                                                      .report = &m->report});
}

static void let_pass(struct member *m, uint64_t ms)
{
    for (uint64_t until_ms = m->now_ms + ms; m->now_ms < until_ms;)
        step(m);
}

static const char *state_after_steps(struct member *m)
{
    let_pass(m, STEPS * STEP_MS);
    return group_status(m->group).state;
}

static void begin(struct member *m, uint8_t me, bool is_in_sync)
{
    *m = (struct member){.me = life(me, 1),
                         .heard = {.group = gid(1), .incarnation = 1, .lease_ms = LEASE_MS},
                         .report = {.intact = true, .replicas = {{.who = life(REPLICA, 1)}}},
                         .is_other_up = true,
                         .loses_entries = true};
    tworld_init(&m->world);
    tworld_groups(&m->world, 1);
    tworld_replica(&m->world, 1, REPLICA, is_in_sync);
    m->group = group_new(&(struct group_outputs){note_heartbeat, propose, obey, set_lease, m});
}

static void end(struct member *m)
{
    group_free(m->group);
    tworld_free(&m->world);
}

/* ---- The primary */

static void expect_service_after_restart(struct member *m)
{
    ok(&m->world, NODE_JOIN, .node = info(REPLICA, 2));
    m->is_other_up = m->loses_entries = false;
    assert_string_equal(state_after_steps(m), "serving");
    assert_false(group_status(m->group).orders->replicas[0].awaited);
    end(m);
}

static void test_a_replica_restarts_while_it_is_proposed_for_the_in_sync_set(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, false);
    assert_string_equal(state_after_steps(&m), "serving");
    assert_true(group_status(m.group).orders->replicas[0].awaited);
    expect_service_after_restart(&m);
}

static void test_the_successor_restarts_during_a_handover(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, true);
    m.heard.flags = HEARTBEAT_ASKS_HANDOVER;
    assert_string_equal(state_after_steps(&m), "handing-over");
    expect_service_after_restart(&m);
}

static bool is_trusted(const struct member *m)
{
    return !topo_id_is_none(m->sent.successor) || m->proposed_ms[TOPO_ISR_GROW] != 0;
}

/* Writes go on until the shards have followed the new orders, which takes one step here. */
static void test_a_successor_or_a_joiner_needs_the_writes_since_its_attempt_began(void **state)
{
    (void)state;
    for (uint32_t variant = 0; variant < 4; variant++) {
        struct member m;
        bool hands_over = variant & 1;
        begin(&m, PRIMARY, hands_over);
        m.heard.flags = hands_over ? HEARTBEAT_ASKS_HANDOVER : 0;
        while (m.group->tenure.handover.stage + m.group->tenure.join.stage == ATTEMPT_NONE)
            step(&m);
        if (variant & 2) step(&m);
        for (uint32_t i = 0; i < STEPS; i++) {
            m.report.replicas[0].lag_ms += STEP_MS;
            step(&m);
        }
        assert_false(is_trusted(&m));
        m.report.replicas[0] = (struct group_progress){.who = life(REPLICA, 2), .lag_ms = 0};
        step(&m);
        assert_false(is_trusted(&m));
        m.report.replicas[0].who = life(REPLICA, 1);
        step(&m);
        assert_true(is_trusted(&m));
        end(&m);
    }
}

/* Until then the Raft log may still promote the successor, or take the joiner into the in-sync set. */
static void test_only_a_new_epoch_ends_an_attempt_whose_entry_may_be_in_flight(void **state)
{
    (void)state;
    for (uint32_t hands_over = 0; hands_over < 2; hands_over++) {
        struct member m;
        begin(&m, PRIMARY, hands_over);
        m.heard.flags = hands_over ? HEARTBEAT_ASKS_HANDOVER : 0;
        while (!is_trusted(&m))
            step(&m);
        uint64_t bound_in = epoch(&m.world, 1), until_ms = m.now_ms + 2 * LEASE_MS;
        m.heard.flags = 0;
        m.report.replicas[0].lag_ms = GROUP_NO_STREAM;
        for (; epoch(&m.world, 1) == bound_in; step(&m)) {
            const struct group_orders *o = group_status(m.group).orders;
            assert_true(o->replicas[0].awaited && (o->service == GROUP_SERVE) == !hands_over);
            assert_true(m.now_ms < until_ms);
        }
        assert_string_equal(state_after_steps(&m), "serving");
        end(&m);
    }
}

static void test_a_lease_lasts_as_long_as_the_replica_has_granted(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, true);
    m.heard.lease_ms = LEASE_MS / 2;
    assert_string_equal(state_after_steps(&m), "serving");
    m.is_other_up = false;
    uint64_t until_ms = m.heard.stamp_ms + LEASE_MS / 2;
    let_pass(&m, 2 * LEASE_MS / 3); /* The removal of the replica is proposed, but not applied. */
    assert_int_not_equal(m.proposed_ms[TOPO_ISR_SHRINK], 0);
    assert_int_equal(group_status(m.group).lease_until_ms, until_ms);
    assert_string_equal(group_status(m.group).state, "no-lease");
    end(&m);
}

static void test_a_lease_of_the_log_counts_from_the_proposal_of_a_decided_entry(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, true);
    ok(&m.world, GROUP_MODE, .group = gid(1), .mode = TOPO_SYNC, .min_isr = 2);
    assert_string_equal(state_after_steps(&m), "serving");
    m.is_other_up = m.loses_entries = false;
    let_pass(&m, LEASE_MS);
    assert_string_equal(members(&m.world, 1), "1*:1 2?:1");
    m.log = LOG_IS_SILENT;
    let_pass(&m, LEASE_MS / 2);
    uint64_t until_ms = m.proposed_ms[TOPO_GROUP_EPOCH] + LEASE_MS;
    m.log = LOG_DECIDES;
    step(&m);
    m.log = LOG_FAILS;
    let_pass(&m, LEASE_MS);
    assert_int_equal(group_status(m.group).lease_until_ms, until_ms);
    assert_string_equal(group_status(m.group).state, "no-lease");
    end(&m);
}

static void test_only_an_async_primary_may_waive_its_lease(void **state)
{
    (void)state;
    for (uint8_t mode = TOPO_ASYNC; mode <= TOPO_SYNC_FSYNC; mode++) {
        struct member m;
        begin(&m, PRIMARY, true);
        ok(&m.world, GROUP_MODE, .group = gid(1), .mode = mode, .min_isr = 1);
        m.is_other_up = false;
        m.waives_lease = true;
        assert_string_equal(state_after_steps(&m), mode == TOPO_ASYNC ? "serving" : "no-lease");
        end(&m);
    }
}

static void test_another_process_of_the_replica_grants_no_lease(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, true);
    m.heard.incarnation = 2;
    assert_string_equal(state_after_steps(&m), "no-lease");
    end(&m);
}

/* Another member could be promoted without the writes that such a primary would show. */
static void test_a_new_primary_serves_no_reads_while_too_few_are_in_sync(void **state)
{
    (void)state;
    struct member m;
    begin(&m, PRIMARY, true);
    ok(&m.world, GROUP_MODE, .group = gid(1), .mode = TOPO_SYNC, .min_isr = 2);
    ok(&m.world, ISR_SHRINK, .group = gid(1), .epoch = epoch(&m.world, 1),
       .out = M(life(REPLICA, 1)), .out_count = 1, .by = m.me);
    assert_string_equal(state_after_steps(&m), "too-few-in-sync");
    assert_int_equal(group_status(m.group).orders->service, GROUP_HOLD);
    end(&m);
}

/* ---- The other members */

/* A primary ends a handover by a new epoch, and then serves again. */
static void test_a_successor_that_was_named_in_an_earlier_epoch_is_none(void **state)
{
    (void)state;
    struct member m;
    begin(&m, REPLICA, true);
    m.heard.successor = nid(REPLICA);
    m.heard.epoch = epoch(&m.world, 1) - 1;
    assert_string_equal(state_after_steps(&m), "following");
    m.heard.epoch++;
    assert_string_equal(state_after_steps(&m), "standing");
    end(&m);
}

/* Until then a full sync could begin, and delete the candidate's data. */
static void test_a_candidate_waits_until_its_shards_have_stopped_replicating(void **state)
{
    (void)state;
    struct member m;
    begin(&m, REPLICA, true);
    assert_string_equal(state_after_steps(&m), "following");
    m.is_other_up = false;
    m.are_shards_busy = true;
    let_pass(&m, 2 * LEASE_MS);
    assert_int_equal(m.proposed_ms[TOPO_PROMOTE], 0);
    m.report.serial = group_status(m.group).orders->serial;
    step(&m);
    assert_int_not_equal(m.proposed_ms[TOPO_PROMOTE], 0);
    end(&m);
}

static void expect_candidacy_after(struct member *m, uint64_t lease_ms)
{
    m->is_other_up = false;
    let_pass(m, lease_ms + lease_ms / 20);
    assert_int_equal(m->proposed_ms[TOPO_PROMOTE], 0);
    let_pass(m, LEASE_MS);
    assert_int_not_equal(m->proposed_ms[TOPO_PROMOTE], 0);
    end(m);
}

/* The lease time is changed node by node, so the primary may ask for another than the replica's. */
static void test_a_replica_keeps_the_longest_promise_that_it_has_made(void **state)
{
    (void)state;
    for (uint32_t is_forced = 0; is_forced < 2; is_forced++) {
        struct member m;
        begin(&m, REPLICA, true);
        m.heard.lease_ms = 3 * LEASE_MS;
        assert_string_equal(state_after_steps(&m), "following");
        assert_int_equal(m.sent.lease_ms, 3 * LEASE_MS);
        m.heard.lease_ms = LEASE_MS;
        step(&m);
        if (is_forced) group_request(m.group, GROUP_FORCE);
        expect_candidacy_after(&m, 3 * LEASE_MS);
    }
}

static void restart_from_disk(struct member *m, uint8_t me)
{
    ok(&m->world, NODE_JOIN, .node = info(me, 2));
    m->me = life(me, 2);
    m->is_other_up = false;
    m->report.persistent = true;
    m->report.lineage = (struct lineage){.group = gid(1), .stream = 1, .flows = 1, .offset = {9}};
}

static void test_a_takeover_keeps_the_promise_of_the_previous_process(void **state)
{
    (void)state;
    struct member m;
    begin(&m, REPLICA, true);
    restart_from_disk(&m, REPLICA);
    group_request(m.group, GROUP_TAKEOVER);
    expect_candidacy_after(&m, LEASE_MS);
}

static void test_a_recovery_waits_for_a_member_that_is_down_only_if_it_was_in_sync(void **state)
{
    (void)state;
    for (uint32_t variant = 0; variant < 4; variant++) {
        struct member m;
        bool was_in_sync = variant & 1;
        begin(&m, PRIMARY, was_in_sync);
        ok(&m.world, GROUP_MODE, .group = gid(1), .mode = variant & 2 ? TOPO_SYNC : TOPO_SYNC_FSYNC,
           .min_isr = 1);
        restart_from_disk(&m, PRIMARY);
        let_pass(&m, 3 * LEASE_MS);
        assert_int_equal(group_status(m.group).recovery, RECOVERY_WAITS);
        ok(&m.world, NODE_HEALTH, .node = nid(REPLICA), .incarnation = 1, .down = true);
        let_pass(&m, 3 * LEASE_MS);
        assert_int_equal(m.proposed_ms[TOPO_PROMOTE] == 0, was_in_sync);
        end(&m);
    }
}

static void test_a_recovery_in_sync_mode_needs_a_whole_wal_and_a_fresh_report(void **state)
{
    (void)state;
    enum { SOUND, NO_WAL, TORN, REPAIRED, OLD_REPORT };
    for (uint32_t flaw = SOUND; flaw <= OLD_REPORT; flaw++) {
        struct member m;
        begin(&m, PRIMARY, true);
        ok(&m.world, GROUP_MODE, .group = gid(1), .mode = TOPO_SYNC, .min_isr = 1);
        restart_from_disk(&m, PRIMARY);
        m.report.persistent = flaw != NO_WAL;
        m.report.lineage.offset[0] = flaw == TORN ? 0 : 9;
        m.report.lineage.flags = flaw == REPAIRED ? LINEAGE_CUT : 0;
        /* The replica is back without data. */
        ok(&m.world, NODE_JOIN, .node = info(REPLICA, 2));
        m.is_other_up = m.heard.has_lineage = true;
        m.heard.incarnation = 2;
        m.heard.rating = RATING_NONE;
        for (uint64_t until_ms = m.now_ms + 2 * LEASE_MS; m.now_ms < until_ms; step(&m))
            m.heard.epoch = epoch(&m.world, 1) - (flaw == OLD_REPORT);
        assert_int_equal(m.proposed_ms[TOPO_PROMOTE] != 0, flaw == SOUND);
        end(&m);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_replica_restarts_while_it_is_proposed_for_the_in_sync_set),
        cmocka_unit_test(test_the_successor_restarts_during_a_handover),
        cmocka_unit_test(test_a_successor_or_a_joiner_needs_the_writes_since_its_attempt_began),
        cmocka_unit_test(test_only_a_new_epoch_ends_an_attempt_whose_entry_may_be_in_flight),
        cmocka_unit_test(test_a_lease_lasts_as_long_as_the_replica_has_granted),
        cmocka_unit_test(test_a_lease_of_the_log_counts_from_the_proposal_of_a_decided_entry),
        cmocka_unit_test(test_only_an_async_primary_may_waive_its_lease),
        cmocka_unit_test(test_another_process_of_the_replica_grants_no_lease),
        cmocka_unit_test(test_a_new_primary_serves_no_reads_while_too_few_are_in_sync),
        cmocka_unit_test(test_a_successor_that_was_named_in_an_earlier_epoch_is_none),
        cmocka_unit_test(test_a_candidate_waits_until_its_shards_have_stopped_replicating),
        cmocka_unit_test(test_a_replica_keeps_the_longest_promise_that_it_has_made),
        cmocka_unit_test(test_a_takeover_keeps_the_promise_of_the_previous_process),
        cmocka_unit_test(test_a_recovery_waits_for_a_member_that_is_down_only_if_it_was_in_sync),
        cmocka_unit_test(test_a_recovery_in_sync_mode_needs_a_whole_wal_and_a_fresh_report),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
