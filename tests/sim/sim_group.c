/* tests/sim/sim_group.c: simulates the failover of one group with data. Each run has one seed and
 * injects all known kinds of faults (group/world.h).
 *
 *     sim_group                      the seeds of `make sim`, then each guard switched off
 *     sim_group --seed N             one seed, with verbose output
 *     sim_group --from N --count M   a range of seeds
 *     sim_group … --disks 1          mostly faults that damage disks
 *     sim_group … --off GUARD        switches off the guard with that number and injects the
 *                                    faults that it protects against; the run should fail */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/base/log.h"
#include "shard/base/planted.h"
#include "tests/lib/draws.h"
#include "tests/sim/group/world.h"

#define SEEDS draws_usual_or_full(100, 1000)
/* At most this many seeds are tried to find one that fails without the guard. */
#define GUARD_SEEDS 5000u
#define GUARD_COMMIT_WAIT GROUP_GUARD_COUNT /* This guard belongs to node/data/replication/group. */
#define GUARDS (GUARD_COMMIT_WAIT + 1)

#define GUARD_RULE(name, rule) rule,
static const char *const rules[] = {
    GROUP_GUARDS(GUARD_RULE) "in sync modes a reply waits for its commit"};

/* The faults that each guard protects against. Injecting only those finds a failing run in far
 * fewer seeds. */
#define F(name) (1u << FAULT_##name)
#define DISK_FAULTS                                                                                \
    (F(SNAPSHOT_OF_DISK) | F(DAMAGE) | F(DAMAGE_WHILE_ALL_DOWN) | F(KILL) | F(HANDOVER) |          \
     F(PAUSE_SHARD))
// clang-format off
static const struct world_focus focus_of[GUARDS] = {
    [GROUP_GUARD_LEASE]              = {F(ISOLATE), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_LEASE_FROM_SENDING] = {F(PAUSE_CTL) | F(SLOW), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_LOG_LEASE]          = {F(CUT_FROM_GROUP) | F(LOG_DEAF), TOPO_SYNC, 3, 2},
    [GROUP_GUARD_PROMISE]            = {F(ISOLATE), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_CLOCK_MARGIN]       = {F(FORCE), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_FENCE]              = {F(CUT) | F(LOG_DEAF), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_ELIGIBLE_WAITS]     = {F(CUT_FROM_GROUP) | F(LOG_DEAF), TOPO_SYNC, 3, 2},
    [GROUP_GUARD_INTACT]             = {F(KILL) | F(SLOW), TOPO_SYNC_FSYNC, 2, 2},
    [GROUP_GUARD_IN_SYNC_ONLY]       = {F(CUT), TOPO_SYNC, 2, 1},
    [GROUP_GUARD_RESTART_WAITS]      = {F(POWER_LOSS_OF_ALL), TOPO_SYNC, 2, 1},
    [GROUP_GUARD_FSYNC_WAITS]        = {F(SNAPSHOT_OF_DISK) | F(DAMAGE_WHILE_ALL_DOWN), TOPO_SYNC_FSYNC, 2, 2},
    [GROUP_GUARD_LINEAGE]            = {F(DAMAGE_WHILE_ALL_DOWN), TOPO_SYNC, 3, 2},
    [GROUP_GUARD_SHRINK_FIRST]       = {F(ISOLATE), TOPO_SYNC, 2, 1},
    [GROUP_GUARD_CATCH_UP]           = {F(HANDOVER) | F(CUT_STREAM), TOPO_ASYNC, 2, 1},
    [GROUP_GUARD_JOINER_STAYS]       = {F(ISOLATE), TOPO_SYNC, 2, 1},
    [GROUP_GUARD_TOO_FEW]            = {F(CUT), TOPO_SYNC, 3, 2},
    [GROUP_GUARD_HANDOVER_HOLDS]     = {F(HANDOVER), TOPO_ASYNC, 2, 1},
    [GUARD_COMMIT_WAIT]                     = {F(ISOLATE), TOPO_SYNC, 2, 1},
};
// clang-format on
/* For each guard, the seed at which the search for a failing run begins. It only saves time: after
 * a change, enter the seeds that the program prints. */
static const uint64_t first_seed[GUARDS] = {
    [GROUP_GUARD_LEASE_FROM_SENDING] = 25,
    [GROUP_GUARD_LOG_LEASE] = 566,
    [GROUP_GUARD_CLOCK_MARGIN] = 27,
    [GROUP_GUARD_FENCE] = 707,
    [GROUP_GUARD_ELIGIBLE_WAITS] = 1376,
    [GROUP_GUARD_FSYNC_WAITS] = 179,
    [GROUP_GUARD_RESTART_WAITS] = 211,
    [GROUP_GUARD_INTACT] = 639,
    [GROUP_GUARD_LINEAGE] = 4,
};

static uint32_t passed, failed;

static void tally(bool ok)
{
    passed += ok;
    failed += !ok;
}

static void switch_off(uint32_t guard) /* Passing GUARDS switches no guard off. */
{
    group_guards_off = guard < GROUP_GUARD_COUNT ? 1u << guard : 0;
    plant_nothing();
    if (guard == GUARD_COMMIT_WAIT) plant(PLANT_ACK_EARLY);
}

/* Returns true if some seed violates safety without the guard, and passes with it. */
static bool is_needed(uint32_t guard)
{
    struct world_counts counts = {0};
    switch_off(guard);
    for (uint64_t seed = first_seed[guard]; seed < first_seed[guard] + GUARD_SEEDS; seed++) {
        const char *violation = world_run(seed, focus_of[guard], false, &counts);
        if (violation == NULL || violation == world_not_healed) continue;
        printf("guard %u off (%s): seed %" PRIu64 ": %s\n", guard, rules[guard], seed, violation);
        switch_off(GUARDS);
        violation = world_run(seed, focus_of[guard], false, &counts);
        if (violation != NULL) printf("and with the guard on: %s\n", violation);
        return violation == NULL;
    }
    printf("guard %u off (%s): NO SEED FAILS\n", guard, rules[guard]);
    return false;
}

/* Returns false if the seeds exercised too little to prove anything. */
static bool run_seeds(uint64_t first, uint64_t count, struct world_focus focus)
{
    struct world_counts c = {0};
    for (uint64_t seed = first; seed < first + count; seed++) {
        const char *violation = world_run(seed, focus, count == 1, &c);
        if (violation != NULL) printf("seed %" PRIu64 ": %s\n", seed, violation);
        tally(violation == NULL);
    }
    printf("%" PRIu64 " replies judged, %" PRIu64 " faults; %" PRIu64 " shrinks, %" PRIu64
           " grows; %" PRIu64 " failovers, %" PRIu64 " handovers, %" PRIu64 " recoveries\n",
           c.replies, c.faults, c.shrinks, c.grows, c.promotions[TOPO_FAILOVER],
           c.promotions[TOPO_PLANNED], c.promotions[TOPO_RECOVER]);
    printf("%" PRIu64 " damaged disks, %" PRIu64 " takeovers, %" PRIu64
           " copies set aside; %" PRIu64 " recoveries lost writes in a sync mode, %" PRIu64
           " of them beside an intact copy that had parted\n",
           c.damages, c.consents, c.asides, c.lossy, c.parted);
    printf("%" PRIu64 " reads on replicas; %" PRIu64 " partial resyncs, %" PRIu64
           " repairs, %" PRIu64 " full syncs\n",
           c.replica_reads, c.resyncs[FLOW_CONTINUE], c.resyncs[FLOW_REPAIR], c.resyncs[FLOW_FULL]);
    return c.replica_reads > 0 && c.resyncs[FLOW_CONTINUE] > 0 && c.resyncs[FLOW_REPAIR] > 0 &&
           c.shrinks > 0 && c.promotions[TOPO_FAILOVER] > 0 && c.promotions[TOPO_PLANNED] > 0 &&
           c.promotions[TOPO_RECOVER] > 0 && c.damages > 0 && c.asides > 0;
}

/* Regression seeds: all members restart, and one shard of the member with the most data is late. */
static const uint64_t past_failures[] = {11062, 11786, 12436};

int main(int argc, char **argv)
{
    uint64_t first = 1, count = SEEDS;
    struct world_focus focus = {0};
    for (int i = 1; i < argc; i += 2) {
        uint64_t value = i + 1 < argc ? strtoull(argv[i + 1], NULL, 10) : 0;
        if (strcmp(argv[i], "--seed") == 0) {
            first = value;
            count = 1;
        } else if (strcmp(argv[i], "--from") == 0) {
            first = value;
        } else if (strcmp(argv[i], "--count") == 0) {
            count = value;
        } else if (strcmp(argv[i], "--disks") == 0) {
            focus.faults = value != 0 ? DISK_FAULTS : 0;
        } else if (strcmp(argv[i], "--off") == 0 && value < GUARDS) {
            switch_off((uint32_t)value);
            focus = focus_of[value];
        } else {
            fprintf(stderr, "sim_group: what is %s?\n", argv[i]);
            return 2;
        }
    }
    (void)setvbuf(stdout, NULL, _IOLBF, 0);
    log_set_level(count == 1 ? LOG_NOTICE : LOG_NOTHING);
    bool met_enough = run_seeds(first, count, focus);
    if (argc == 1) {
        tally(met_enough);
        for (size_t i = 0; i < COUNT_OF(past_failures); i++)
            (void)run_seeds(past_failures[i], 1, focus);
        for (uint32_t guard = 0; guard < GUARDS; guard++)
            tally(is_needed(guard));
    }
    printf("sim: %u passed, %u failed\n", passed, failed);
    return failed > 0;
}
