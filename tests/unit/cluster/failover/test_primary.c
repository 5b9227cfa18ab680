/* Steps a primary whose only replica restarts at the worst moments. The lease is long, so a primary
 * that waits for a timeout fails these tests. */
#include "cluster/failover/failover_priv.h"

#include "tests/unit/cluster/tfix.h"

#define LEASE_MS 60000u
#define STEP_MS 25u
#define STEPS 20u

struct primary {
    struct tworld world;
    struct group *group;
    struct group_report report;
    uint64_t now_ms;
    uint32_t replica_flags;
    bool is_replica_up, has_proposed;
    bool loses_entries; /* The Raft log then applies only new epochs. */
};

static void send_nothing(void *ctx, struct topo_id to, const struct group_heartbeat *heartbeat)
{
    (void)ctx, (void)to, (void)heartbeat;
}

static bool propose(void *ctx, uint32_t type, const void *body)
{
    struct primary *p = ctx;
    if (type == TOPO_GROUP_EPOCH || !p->loses_entries)
        tworld_apply(&p->world, &(struct topology_entry){.type = type}, body);
    return p->has_proposed = true;
}

static void obey(void *ctx, const struct group_orders *orders)
{
    ((struct primary *)ctx)->report.serial = orders->serial;
}

static void set_lease(void *ctx, uint64_t until_ms)
{
    (void)ctx, (void)until_ms;
}

static void step(struct primary *p)
{
    const struct group_heartbeat heartbeat = {.group = gid(1),
                                              .history = group_status(p->group).orders->history,
                                              .incarnation = 1,
                                              .stamp_ms = p->now_ms,
                                              .lease_ms = LEASE_MS,
                                              .flags = p->replica_flags};
    if (p->is_replica_up) group_receive(p->group, nid(2), &heartbeat);
    if (p->has_proposed) group_proposed(p->group, true);
    p->has_proposed = false;
    p->report.replicas_count = p->is_replica_up;
    (void)group_step(p->group, &(struct group_inputs){.now_ms = p->now_ms += STEP_MS,
                                                      .topology = p->world.t,
                                                      .me = life(1, 1),
                                                      .settings.lease_ms = LEASE_MS,
                                                      .report = &p->report});
}

static const char *state_after_steps(struct primary *p)
{
    for (uint32_t i = 0; i < STEPS; i++)
        step(p);
    return group_status(p->group).state;
}

static void begin(struct primary *p, bool is_in_sync)
{
    tworld_init(&p->world);
    tworld_groups(&p->world, 1);
    tworld_replica(&p->world, 1, 2, is_in_sync);
    p->report = (struct group_report){.intact = true, .replicas = {{.who = life(2, 1)}}};
    p->group = group_new(&(struct group_outputs){send_nothing, propose, obey, set_lease, p});
    p->is_replica_up = p->loses_entries = true;
}

static void expect_service_after_restart(struct primary *p)
{
    ok(&p->world, NODE_JOIN, .node = info(2, 2));
    p->is_replica_up = p->loses_entries = false;
    assert_string_equal(state_after_steps(p), "serving");
    assert_false(group_status(p->group).orders->replicas[0].awaited);
    group_free(p->group);
    tworld_free(&p->world);
}

static void test_a_replica_restarts_while_it_is_proposed_for_the_in_sync_set(void **state)
{
    (void)state;
    struct primary p = {0};
    begin(&p, false);
    assert_string_equal(state_after_steps(&p), "serving");
    assert_true(group_status(p.group).orders->replicas[0].awaited);
    expect_service_after_restart(&p);
}

static void test_the_successor_restarts_during_a_handover(void **state)
{
    (void)state;
    struct primary p = {.replica_flags = HEARTBEAT_ASKS_HANDOVER};
    begin(&p, true);
    assert_string_equal(state_after_steps(&p), "handing-over");
    expect_service_after_restart(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_replica_restarts_while_it_is_proposed_for_the_in_sync_set),
        cmocka_unit_test(test_the_successor_restarts_during_a_handover),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
