/* Checks what a member is told that it would lose by copying its primary's data. */
#include "cluster/failover/lineage.h"

#include "tests/unit/cluster/tfix.h"

static const struct topo_id GROUP = {{1}};

static struct lineage copy_at(uint64_t history, uint64_t recovered_in, uint64_t stream)
{
    return (struct lineage){
        .group = GROUP, .history = history, .recovered_in = recovered_in, .stream = stream};
}

/* The primary's stream is 8 in its fifth history, and 10 later. */
static enum lineage_loss loss(struct lineage own, uint64_t history, struct lineage_source source)
{
    source.known = true;
    return lineage_loss(&own, GROUP, history, history == 5 ? 8 : 10, &source);
}

static void test_a_copy_from_the_same_past_loses_nothing(void **state)
{
    (void)state;
    const struct lineage_source recovery = {.recovered = true, .fork = copy_at(4, 0, 7)};
    const struct lineage_source failover = {.fork = copy_at(5, 5, 8)};
    assert_int_equal(loss(copy_at(5, 5, 8), 5, recovery), LOSES_NOTHING);
    assert_int_equal(loss(copy_at(5, 5, 8), 6, failover), LOSES_NOTHING);
}

/* This copy has seen a failover where the rolled-back members have made a recovery. */
static void test_a_copy_from_another_past_with_the_same_numbers_is_kept(void **state)
{
    (void)state;
    const struct lineage_source recovery = {.recovered = true, .fork = copy_at(4, 0, 7)};
    const struct lineage_source failover = {.fork = copy_at(5, 5, 8)};
    assert_int_equal(loss(copy_at(5, 0, 9), 5, recovery), LOSES_ACKNOWLEDGED);
    assert_int_equal(loss(copy_at(5, 0, 9), 6, failover), LOSES_ACKNOWLEDGED);
}

static void test_numbers_alone_prove_nothing(void **state)
{
    (void)state;
    const struct lineage_source recovery = {.recovered = true, .fork = copy_at(4, 0, 7)};
    struct lineage_source failover = {.fork = copy_at(5, 5, 8)};
    assert_int_equal(loss(copy_at(5, 5, 9), 5, recovery), LOSES_TAIL);
    assert_int_equal(loss(copy_at(5, 5, 9), 6, failover), LOSES_TAIL);
    failover.fork.epoch = 1;
    assert_int_equal(loss(copy_at(5, 5, 9), 6, failover), LOSES_TAIL);
    failover.fork = copy_at(6, 5, 11);
    assert_int_equal(loss(copy_at(5, 5, 9), 7, failover), LOSES_TAIL);
}

static void test_writes_that_a_promoted_replica_lacks_are_kept(void **state)
{
    (void)state;
    struct lineage own = copy_at(5, 5, 8);
    own.flows = 1;
    own.offset[0] = 100;
    struct lineage_source failover = {.fork = own};
    assert_int_equal(loss(own, 6, failover), LOSES_NOTHING);
    failover.fork.offset[0]--;
    assert_int_equal(loss(own, 6, failover), LOSES_TAIL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_copy_from_the_same_past_loses_nothing),
        cmocka_unit_test(test_a_copy_from_another_past_with_the_same_numbers_is_kept),
        cmocka_unit_test(test_numbers_alone_prove_nothing),
        cmocka_unit_test(test_writes_that_a_promoted_replica_lacks_are_kept),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
