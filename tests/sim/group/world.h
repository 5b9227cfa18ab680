/* tests/sim/group/world.h: one group in a simulated world, for sim_group.c. README.md says what is real in it. */
#ifndef MOON_TESTS_SIM_GROUP_WORLD_H
#define MOON_TESTS_SIM_GROUP_WORLD_H

#include <stdio.h>

#include "cluster/failover/failover.h"
#include "node/data/replication/group/wire.h"
#include "shard/base/rng.h"
#include "tests/sim/group/history.h"
#include "tests/sim/group/journal.h"
#include "tests/sim/group/sockets.h"

#define WORLD_NODES_MAX 4u /* The Makefile links this many copies of the process. */
#define WORLD_STEP_MS 20u
#define WORLD_LEASE_MS 1000u

// clang-format off
#define FAULTS(X) \
    X(KILL) X(POWER_LOSS) X(POWER_LOSS_OF_ALL) X(PAUSE) X(PAUSE_CTL) X(PAUSE_SHARD) X(ISOLATE) X(CUT) X(CUT_ONE_WAY) \
    X(SLOW) X(CUT_FROM_GROUP) X(CUT_STREAM) X(RESET_STREAM) X(LOG_DEAF) X(LOG_MUTE) X(NO_QUORUM) X(DISK_FULL) \
    X(DISK_SLOW) X(LARGE_WRITE) X(HANDOVER) X(FORCE) X(NEW_EPOCH) X(NEW_MINIMUM) \
    X(SNAPSHOT_OF_DISK) X(DAMAGE) X(DAMAGE_WHILE_ALL_DOWN)
#define FAULT_ENUM(name) FAULT_##name,
enum fault { FAULTS(FAULT_ENUM) FAULT_COUNT };
// clang-format on

/* Restricts what a run may choose. A field that is 0 is chosen by the seed. */
struct world_focus {
    uint32_t faults; /* one bit for each kind of fault */
    enum topo_mode mode;
    uint32_t nodes, min_in_sync;
};

struct packet {
    uint32_t from, to;
    uint64_t due_ms;
    struct group_heartbeat heartbeat;
};

struct world_node {
    struct world *world;
    uint32_t index;
    struct topo_member me;
    uint32_t clock_permille;
    struct group *group; /* NULL if the node is dead */
    /* Each fault lasts until the time in its field. */
    uint64_t dead_ms, paused_ms, ctl_paused_ms, shard_paused_ms[WORLD_SHARDS_MAX];
    uint64_t disk_full_ms, disk_slow_ms, log_mute_ms, log_deaf_ms;
    uint64_t cut_ms[WORLD_NODES_MAX], slow_ms[WORLD_NODES_MAX], stream_cut_ms;
    bool large_write_due;
    /* The node's disk has lost data that the durability mode relies on, and the node has not been
     * in sync since. */
    bool damaged;
    /* The node must set its files aside: it has writes that clients saw and the new primary
     * lacks. */
    bool aside_due;
    uint16_t owed[HISTORY_KEYS]; /* the versions that must be set aside, for each key */
    /* The node's own copy of the topology, as far as it has applied the Raft log. */
    struct topology *topology;
    bool registered, proposing;
    uint64_t proposal, proposal_index, proposal_until_ms;
    /* The node's data plane. */
    const struct process *process;
    uint32_t shards;
    struct journal_set disk;
};

struct world_counts {
    uint64_t replies, replica_reads, faults, shrinks, grows;
    uint64_t damages, consents, asides, lossy, parted;
    uint64_t promotions[TOPO_RECOVER + 1], resyncs[FLOW_KINDS];
};

struct world {
    struct rng rng;
    struct world_focus focus;
    uint64_t now_ms;
    bool loud, faulty, persistent, has_transactions;
    bool in_transition; /* A change was just proposed, so faults are drawn far more often. */
    enum topo_mode mode;
    uint32_t nodes_count, commands_per_write;
    struct world_node nodes[WORLD_NODES_MAX];
    /* The network carries heartbeats and the connections of replication streams. */
    struct packet packets[1024];
    uint32_t packets_count, loss_percent;
    struct sim_socket sockets[512];
    /* The state of the Raft log after all its entries. */
    struct topology *topology;
    struct buf entries[4096];
    uint64_t no_quorum_ms;
    struct world_proposal {
        struct buf entry;
        uint32_t node, type, cause;
        uint64_t number, due_ms;
    } proposals[64];
    uint32_t proposals_count;
    struct history history;
    const char *violation; /* the first violation that was found */
    struct world_counts *counts;
    bool accepts_half_copy; /* The operator has sent TAKEOVER while no member had a whole copy. */
};

static inline uint32_t world_draw(struct world *w, uint32_t bound)
{
    return (uint32_t)((rng_next(&w->rng) >> 32) * bound >> 32);
}
static inline struct world_node *world_node_of(struct world *w, struct topo_id id)
{
    return &w->nodes[id.bytes[0] - 1];
}
#define SAY(w, format, ...)                                                                        \
    ((w)->loud ? (void)printf("%6u " format "\n", (unsigned)(w)->now_ms, __VA_ARGS__) : (void)0)

/* Runs one seed: a period with faults, then one without. Returns NULL, or a description of what
 * went wrong. */
const char *world_run(uint64_t seed, struct world_focus focus, bool loud,
                      struct world_counts *counts);
/* This is the only failure that is not a violation of safety. */
extern const char world_not_healed[];
uint64_t world_clock(const struct world_node *n);

#endif
