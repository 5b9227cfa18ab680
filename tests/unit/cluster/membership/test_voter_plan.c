/* Follows the voter plan step by step, starting from every small cluster that has a majority. The
 * plan must terminate, keep a majority at every step, and end with the right voters. */
#include "cluster/membership/voter_plan.h"

#include "tests/lib/draws.h"
#include "tests/unit/cluster/tfix.h"

#define NODES_MAX 7u

struct tally {
    uint32_t voters, alive;
};

static struct tally tally(const struct voter_node *nodes, uint32_t count)
{
    struct tally t = {0};
    for (uint32_t i = 0; i < count; i++) {
        t.voters += nodes[i].role == VOTER_VOTES;
        t.alive += nodes[i].role == VOTER_VOTES && nodes[i].alive;
    }
    return t;
}

static void follow(struct voter_node *nodes, uint32_t count)
{
    static const enum voter_role roles[] = {[VOTER_ADD] = VOTER_LEARNER,
                                            [VOTER_PROMOTE] = VOTER_VOTES,
                                            [VOTER_DEMOTE] = VOTER_LEARNER,
                                            [VOTER_REMOVE] = VOTER_OUTSIDE,
                                            [VOTER_TRANSFER] = VOTER_VOTES};
    for (uint32_t steps = 0; steps < 4 * NODES_MAX; steps++) {
        struct voter_step step = voter_plan(nodes, count);
        if (step.action == VOTER_WAIT) return;
        struct voter_node *n = nodes, leader = nodes[0];
        while (n->raft_id != step.raft_id)
            n++;
        assert_true(n != nodes);
        n->role = roles[step.action];
        if (step.action == VOTER_TRANSFER) {
            nodes[0] = *n;
            *n = leader;
        }
        struct tally t = tally(nodes, count);
        assert_true(2 * t.alive > t.voters);
    }
    fail_msg("the plan does not end");
}

static void check_end(const struct voter_node *nodes, uint32_t count)
{
    uint32_t staying = 0, fit = 0;
    for (uint32_t i = 0; i < count; i++) {
        staying += !nodes[i].retiring;
        fit += !nodes[i].retiring && nodes[i].alive;
        assert_int_not_equal(nodes[i].role, VOTER_LEARNER);
    }
    uint32_t wanted = staying >= 5 ? 5 : staying >= 3 ? 3 : 1;
    if (fit < wanted) return;
    assert_int_equal(tally(nodes, count).voters, wanted);
    for (uint32_t i = 0; i < count; i++)
        assert_true(nodes[i].role == VOTER_OUTSIDE || (nodes[i].alive && !nodes[i].retiring));
}

/* Enumerates the clusters by two bits for each node: whether it votes and whether it is alive. At
 * most one node is retiring. */
static void test_every_small_cluster(void **state)
{
    (void)state;
    for (uint32_t count = 1; count <= NODES_MAX; count++)
        for (uint32_t bits = 3; bits < 1u << 2 * count; bits += 4)
            for (uint32_t retires = 0; retires <= count; retires++) {
                struct voter_node nodes[NODES_MAX];
                for (uint32_t i = 0; i < count; i++) {
                    bool alive = bits >> 2 * i & 1, votes = bits >> 2 * i & 2;
                    nodes[i] = (struct voter_node){.raft_id = i + 1,
                                                   .place.machine = 1 + (i / 3),
                                                   .role = votes ? VOTER_VOTES : VOTER_OUTSIDE,
                                                   .alive = alive,
                                                   .replica = i % 2 == 1,
                                                   .failed = !alive,
                                                   .retiring = i == retires};
                }
                struct tally t = tally(nodes, count);
                if (2 * t.alive <= t.voters) continue;
                follow(nodes, count);
                check_end(nodes, count);
            }
}

static void test_a_dead_voter_goes_first_and_only_when_it_has_failed(void **state)
{
    (void)state;
    struct voter_node nodes[] = {{.raft_id = 1, .role = VOTER_VOTES, .alive = true},
                                 {.raft_id = 2, .role = VOTER_VOTES, .alive = true},
                                 {.raft_id = 3, .role = VOTER_VOTES},
                                 {.raft_id = 4, .alive = true}};
    assert_int_equal(voter_plan(nodes, 4).action, VOTER_WAIT);
    nodes[2].failed = true;
    /* No other node could replace the dead voter. */
    assert_int_equal(voter_plan(nodes, 3).action, VOTER_WAIT);
    assert_int_equal(voter_plan(nodes, 4).action, VOTER_REMOVE);
}

static void test_voters_are_spread_over_hosts(void **state)
{
    (void)state;
    struct voter_node nodes[] = {
        {.raft_id = 1, .place.machine = 1, .role = VOTER_VOTES, .alive = true},
        {.raft_id = 2, .place.machine = 1, .role = VOTER_VOTES, .alive = true},
        {.raft_id = 3, .place.machine = 2, .role = VOTER_VOTES, .alive = true},
        {.raft_id = 4, .place.machine = 3, .alive = true}};
    follow(nodes, 4);
    assert_int_equal(nodes[1].role, VOTER_OUTSIDE);
    assert_int_equal(tally(nodes, 4).voters, 3);
}

static uint32_t pairs_on_one_host(const struct voter_node *nodes)
{
    uint32_t pairs = 0;
    for (uint32_t i = 0; i < NODES_MAX; i++)
        for (uint32_t j = 0; j < i; j++)
            pairs += nodes[i].role == VOTER_VOTES && nodes[j].role == VOTER_VOTES &&
                     nodes[i].place.machine == nodes[j].place.machine;
    return pairs;
}

/* Every choice of replicas, with every placement of the followers on three hosts. */
static void test_replicas_get_the_majority_but_hosts_come_first(void **state)
{
    (void)state;
    for (uint32_t placement = 0; placement < 3 * 3 * 3 * 3 * 3 * 3 * 3;
         placement += 3 * draws_stride(5))
        for (uint32_t replicas = 0; replicas < 1u << NODES_MAX; replicas++) {
            struct voter_node nodes[NODES_MAX];
            for (uint32_t i = 0, hosts = placement; i < NODES_MAX; i++, hosts /= 3)
                nodes[i] = (struct voter_node){.raft_id = i + 1,
                                               .place.machine = 1 + (hosts % 3),
                                               .role = i < 5 ? VOTER_VOTES : VOTER_OUTSIDE,
                                               .alive = true};
            follow(nodes, NODES_MAX);
            uint32_t pairs = pairs_on_one_host(nodes), voting = 0;
            for (uint32_t i = 0; i < NODES_MAX; i++)
                nodes[i].replica = replicas >> i & 1;
            follow(nodes, NODES_MAX);
            check_end(nodes, NODES_MAX);
            assert_true(pairs_on_one_host(nodes) <= pairs);
            for (uint32_t i = 0; i < NODES_MAX; i++)
                voting += nodes[i].replica && nodes[i].role == VOTER_VOTES;
            if (placement == 0 && __builtin_popcount(replicas) >= 3) assert_true(voting >= 3);
        }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_small_cluster),
        cmocka_unit_test(test_a_dead_voter_goes_first_and_only_when_it_has_failed),
        cmocka_unit_test(test_voters_are_spread_over_hosts),
        cmocka_unit_test(test_replicas_get_the_majority_but_hosts_come_first),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
