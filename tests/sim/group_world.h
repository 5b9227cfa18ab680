/* tests/sim/group_world.h: one group in a simulated world, for sim_group.c. Real: cluster/group*.c and a topology on
 * every node. Models: the network, the control log (one list of entries that nodes reach late or not at all; Raft
 * itself is sim_raft's), and a data plane that keeps the contract of cluster/group_orders.h and no more. */
#ifndef MOON_TESTS_SIM_GROUP_WORLD_H
#define MOON_TESTS_SIM_GROUP_WORLD_H

#include "cluster/group.h"
#include "shard/base/rng.h"

#define WORLD_NODES_MAX 4u
#define WORLD_STEP_MS 20u
#define WORLD_LEASE_MS 1000u

/* The data is one register; each write makes a version out of another. Version 0 is the empty database. */
struct version {
    uint32_t parent, depth;
    uint64_t history;
};

/* A command that has run and whose reply has not left. */
struct held_reply {
    uint32_t version;       /* that it wrote or read */
    uint32_t floor;         /* the newest that any client had seen when it began */
    uint64_t floor_history; /* the newest primary that had answered by then */
};

enum packet_kind { PACKET_BEAT, PACKET_DATA, PACKET_ACK };
struct packet {
    enum packet_kind kind;
    uint32_t from, to;
    uint64_t due_ms;
    struct group_beat beat;
    uint64_t history, replica_life, sent_ms;
    uint32_t version;
};

struct world_node {
    struct world *world;
    uint32_t index;
    struct topo_member me;
    uint32_t clock_permille;
    struct group *group; /* NULL: dead */
    /* Faults, each until that time. */
    uint64_t dead_ms, paused_ms, ctl_paused_ms, disk_full_ms, log_mute_ms, log_deaf_ms;
    uint64_t cut_ms[WORLD_NODES_MAX], slow_ms[WORLD_NODES_MAX], stream_cut_ms;
    /* Its end of the control log. */
    struct topology *topology;
    bool registered, proposing;
    uint64_t proposal, proposal_index, proposal_until_ms;
    /* Its data plane. */
    struct group_orders given, orders;
    uint64_t lease_until_ms;
    uint32_t version, durable, committed;
    uint64_t loads_until_ms; /* 0: intact */
    uint64_t stream_ms;      /* of the newest packet from its primary */
    struct world_ack {
        uint64_t life, sent_ms;
        uint32_t version;
    } acks[WORLD_NODES_MAX];
    struct held_reply held[16];
    uint32_t held_count;
};

struct world_counts {
    uint64_t replies, faults, shrinks, grows, promotions[TOPO_RECOVER + 1], beyond_promise;
};

struct world {
    struct rng rng;
    uint64_t now_ms;
    bool loud, faulty, persistent;
    bool in_transition; /* a change was just proposed: faults are drawn far more often then */
    enum topo_mode mode;
    uint32_t nodes_count, commands_per_write;
    struct world_node nodes[WORLD_NODES_MAX];
    struct packet packets[1024];
    uint32_t packets_count, loss_percent;
    /* The control log. */
    struct topology *topology;
    struct buf entries[4096];
    uint64_t no_quorum_ms;
    struct world_proposal {
        struct buf entry;
        uint32_t node, type, cause;
        uint64_t number, due_ms;
    } proposals[64];
    uint32_t proposals_count;
    /* What clients have seen. */
    struct version versions[16384];
    uint32_t versions_count, seen;
    uint64_t seen_history, written_ms;
    const char *violation; /* the first */
    struct world_counts *counts;
};

static inline uint32_t world_draw(struct world *w, uint32_t bound)
{
    return (uint32_t)rng_below(&w->rng, bound);
}

/* group_world.c. One seed: faults, then none. NULL, or what went wrong. */
const char *world_run(uint64_t seed, bool loud, struct world_counts *counts);
extern const char world_not_healed[]; /* the one result that is no violation of safety */
uint64_t world_clock(const struct world_node *n);
void world_send(struct world *w, struct packet packet);

/* group_data.c */
bool data_contains(const struct world *w, uint32_t version, uint32_t earlier);
void data_step(struct world_node *n);
void data_receive(struct world_node *n, const struct packet *p);
void data_report(const struct world_node *n, struct group_report *out);

#endif
