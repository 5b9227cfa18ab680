/* tests/sim/sim_group.c: failover of one group with data, under every fault we know, one seed each (group_world.h).
 *
 *     sim_group                      the seeds of `make sim`, and each guard switched off
 *     sim_group --seed N             one seed, loudly
 *     sim_group --from N --count M   a campaign
 *     sim_group … --off GUARD        with a guard switched off, by its number (it should fail then) */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "shard/base/log.h"
#include "tests/sim/group_world.h"

#define SEEDS (getenv("MOON_TEST_FULL") != NULL ? 20000u : 300u)
#define GUARD_SEEDS 20000u /* tried at most, until one fails without the guard */

#define GUARD_RULE(name, rule) rule,
static const char *const rules[] = {GROUP_GUARDS(GUARD_RULE)};
/* Where the search begins for guards that few seeds need. It only saves time: after a change, put here what is printed. */
static const uint64_t first_seed[GROUP_GUARD_COUNT] = {
    [GROUP_GUARD_LOG_LEASE] = 430, [GROUP_GUARD_CLOCK_MARGIN] = 37,
    [GROUP_GUARD_FENCE] = 35,      [GROUP_GUARD_ELIGIBLE_WAITS] = 4455,
    [GROUP_GUARD_INTACT] = 39,     [GROUP_GUARD_RESTART_WAITS] = 65,
    [GROUP_GUARD_CATCH_UP] = 206,  [GROUP_GUARD_JOINER_STAYS] = 56,
};

static uint32_t passed, failed;

static void tally(bool ok)
{
    passed += ok;
    failed += !ok;
}

static bool is_needed(uint32_t guard)
{
    struct world_counts counts = {0};
    group_guards_off = 1u << guard;
    for (uint64_t seed = first_seed[guard]; seed < first_seed[guard] + GUARD_SEEDS; seed++) {
        const char *violation = world_run(seed, false, &counts);
        if (violation == NULL || violation == world_not_healed) continue;
        printf("guard %u off (%s): seed %" PRIu64 ": %s\n", guard, rules[guard], seed, violation);
        return true;
    }
    printf("guard %u off (%s): NO SEED FAILS\n", guard, rules[guard]);
    return false;
}

/* False: the seeds met too little to prove anything. */
static bool run_seeds(uint64_t first, uint64_t count, bool loud)
{
    struct world_counts c = {0};
    for (uint64_t seed = first; seed < first + count; seed++) {
        const char *violation = world_run(seed, loud, &c);
        if (violation != NULL) printf("seed %" PRIu64 ": %s\n", seed, violation);
        tally(violation == NULL);
    }
    printf("%" PRIu64 " replies judged, %" PRIu64 " faults; %" PRIu64 " shrinks, %" PRIu64
           " grows; %" PRIu64 " failovers, %" PRIu64 " handovers, %" PRIu64 " recoveries (%" PRIu64
           " in mode sync after every in-sync copy was lost)\n",
           c.replies, c.faults, c.shrinks, c.grows, c.promotions[TOPO_FAILOVER],
           c.promotions[TOPO_PLANNED], c.promotions[TOPO_RECOVER], c.beyond_promise);
    return c.shrinks > 0 && c.promotions[TOPO_FAILOVER] > 0 && c.promotions[TOPO_PLANNED] > 0 &&
           c.promotions[TOPO_RECOVER] > 0;
}

int main(int argc, char **argv)
{
    uint64_t first = 1, count = SEEDS;
    for (int i = 1; i < argc; i += 2) {
        uint64_t value = i + 1 < argc ? strtoull(argv[i + 1], NULL, 10) : 0;
        if (strcmp(argv[i], "--seed") == 0) {
            first = value;
            count = 1;
        } else if (strcmp(argv[i], "--from") == 0) {
            first = value;
        } else if (strcmp(argv[i], "--count") == 0) {
            count = value;
        } else if (strcmp(argv[i], "--off") == 0 && value < GROUP_GUARD_COUNT) {
            group_guards_off |= 1u << value;
        } else {
            fprintf(stderr, "sim_group: what is %s?\n", argv[i]);
            return 2;
        }
    }
    log_set_level(LOG_NOTHING);
    bool met_enough = run_seeds(first, count, count == 1);
    if (argc == 1) {
        tally(met_enough);
        for (uint32_t guard = 0; guard < GROUP_GUARD_COUNT; guard++)
            tally(is_needed(guard));
    }
    printf("sim: %u passed, %u failed\n", passed, failed);
    return failed > 0;
}
