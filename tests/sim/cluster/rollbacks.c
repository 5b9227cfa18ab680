/* Some nodes come back from snapshots of their disks, and run for a while without the others. Both
 * sides change the topology if they can. Once all hear each other again, they must come to one
 * topology, each group must have at most one primary, and a node that loses a committed change must
 * have set its data aside. */
#include "tests/sim/cluster/rollbacks.h"

#include <inttypes.h>
#include <stdio.h>

#include "cluster/membership/parting.h"
#include "shard/base/log.h"
#include "tests/sim/cluster/nodes.h"
#include "tests/sim/io_sim.h"

#define HOSTS_MAX 8u
#define CHANGES_MAX 32u
#define NODE_TIMEOUT_MS 3000u
#define SETTLE_MS_MAX 60000u
#define MEET_MS 3000u
#define CALM_MS 3000u

static struct world {
    struct io_sim *snapshot[HOSTS_MAX]; /* NULL for a host that is not rolled back */
    bool has_set_aside[HOSTS_MAX];
    /* The operator restarts stopped nodes only once all have met. A node that has just taken over
     * a snapshot knows too little of its history to judge another. */
    bool restarts;
    uint32_t changes;
} world;
static uint32_t partings;

static uint32_t draw(uint32_t below)
{
    return (uint32_t)rng_below(&nodes.rng, below);
}

static struct bytes name_of(uint32_t change)
{
    static char text[16];
    (void)snprintf(text, sizeof text, "change-%u", change);
    return bytes_of(text);
}

/* Returns a bit for each change that the host's topology has. */
static uint32_t changes_at(uint32_t host)
{
    uint32_t bits = 0;
    for (uint32_t i = 0; i < world.changes; i++)
        if (topology_item_find(node_topology(host), TOPO_CONFIG, 0, name_of(i)) != NULL)
            bits |= 1u << i;
    return bits;
}

/* Does what the node and its operator do for a host that has stopped. */
static void run_for(uint32_t ms)
{
    for (; ms >= 50; ms -= 50) {
        nodes_run(50);
        for (uint32_t host = 0; host < nodes.count; host++) {
            struct loop *l = nodes.at[host].loop;
            if (l != NULL && membership_awaits_aside(l)) {
                world.has_set_aside[host] = true;
                membership_is_set_aside(l);
            } else if (l != NULL && l->parting.stage == PARTING_OVER && world.restarts) {
                node_stop(host);
                node_start(host);
            }
        }
    }
}

static void make_changes(void)
{
    for (uint32_t left = draw(5); left > 0 && world.changes < CHANGES_MAX; left--) {
        struct chore chore = {0};
        struct topo_item_put put = {.name = name_of(world.changes++), .value = BYTES_LIT("1")};
        struct loop *l = nodes.at[draw(nodes.count)].loop;
        if (l == NULL || !loop__propose(l, &chore, TOPO_CONFIG_SET, &put)) continue;
        while (chore.busy)
            nodes_run(1);
    }
}

static void restart_some_node(void)
{
    uint32_t host = draw(nodes.count);
    node_stop(host);
    run_for(draw(3000));
    node_start(host);
    run_for(1000);
}

static bool all_agree(void)
{
    uint64_t first = 0, hash;
    for (uint32_t host = 0; host < nodes.count; host++) {
        const struct loop *l = nodes.at[host].loop;
        require(topology_hash(node_topology(host), &hash) == RC_OK, "memory for a hash");
        if (host == 0) first = hash;
        if (hash != first || ctl_listed_incarnation(l->ctl) == 0 ||
            topo_id_is_none(l->quorum.leader))
            return false;
    }
    return true;
}

static void settle(void)
{
    uint64_t began_ms = network_now_ms();
    for (uint32_t calm_ms = 0; calm_ms < CALM_MS; calm_ms = all_agree() ? calm_ms + 250 : 0) {
        require(network_now_ms() - began_ms < SETTLE_MS_MAX, "all nodes come to one topology");
        run_for(250);
    }
}

static void take_snapshots(void)
{
    uint32_t subset = 1 + draw((1u << nodes.count) - 1);
    for (uint32_t host = 0; host < nodes.count; host++) {
        if ((subset >> host & 1) == 0) continue;
        world.snapshot[host] = io_sim_crash_copy(nodes.at[host].machine, rng_next(&nodes.rng));
        if (draw(4) == 0) make_changes();
    }
}

/* The intact hosts are cut off, and all of them or none are stopped. */
static void roll_back(bool stops_all)
{
    for (uint32_t host = 0; host < nodes.count; host++) {
        if (world.snapshot[host] != NULL || stops_all) node_stop(host);
        network_set_side(host, world.snapshot[host] == NULL);
    }
    run_for(100);
    for (uint32_t host = 0; host < nodes.count; host++) {
        if (world.snapshot[host] == NULL) continue;
        if (nodes.loud) printf("%" PRIu64 " host %u is rolled back\n", network_now_ms(), host);
        io_sim_free(nodes.at[host].machine);
        nodes.at[host].machine = world.snapshot[host];
        node_start(host);
    }
}

static void run_seed(uint64_t seed, bool loud)
{
    uint32_t had[HOSTS_MAX];
    bool has_parted = false;
    world = (struct world){.changes = 0};
    nodes_open(4 + 2 * (uint32_t)(seed % 3), seed, NODE_TIMEOUT_MS);
    nodes.loud = loud;
    nodes_lay_out();
    nodes.loading = false;
    settle();
    take_snapshots();
    make_changes();
    if (draw(2) == 0) restart_some_node();
    run_for(draw(500));
    nodes.may_have_parted = true;
    roll_back(draw(2) == 0);
    run_for(draw(6000));
    make_changes();
    for (uint32_t host = 0; host < nodes.count; host++) {
        if (nodes.at[host].loop == NULL) node_start(host);
        had[host] = changes_at(host);
        network_set_side(host, 0);
    }
    run_for(MEET_MS);
    world.restarts = true;
    settle();
    nodes.may_have_parted = false;
    run_for(1000);
    for (uint32_t host = 0; host < nodes.count; host++) {
        require((had[host] & ~changes_at(host)) == 0 || world.has_set_aside[host],
                "a node that loses a committed change has set its data aside");
        has_parted |= world.has_set_aside[host];
    }
    partings += has_parted;
    nodes_close();
}

uint32_t rollbacks_seeds(uint64_t first, uint32_t count)
{
    if (count == 1) log_set_level(LOG_NOTICE);
    for (uint64_t seed = first; seed < first + count; seed++) {
        printf("rollbacks, seed %" PRIu64 "\n", seed);
        run_seed(seed, count == 1);
    }
    printf("histories parted in %u of %u seeds\n", partings, count);
    return count;
}
