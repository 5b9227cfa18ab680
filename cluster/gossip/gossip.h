/* cluster/gossip/gossip.h: spreads information that needs no consensus to all nodes: each node's
 * vitals (its load, memory and health figures) and suspicions that a node has failed. Each node
 * pulls changes from a few others; cluster/DESIGN.md explains why.
 *
 * It has no clock or socket of its own, so the simulator runs the same code. All calls come from
 * the control thread. */
#ifndef MOON_CLUSTER_GOSSIP_GOSSIP_H
#define MOON_CLUSTER_GOSSIP_GOSSIP_H

#include "cluster/topology/topology.h"

#define VITALS_MACHINE_BYTES_MAX 63u
/* A node that is blocked for this share of the time counts as slow. */
#define VITALS_SLOW_PERCENT 50u

/* The flags in a node's vitals. The numbers are part of the protocol. */
enum vitals_flag {
    VITALS_SHARD_HANGS = 1,
    VITALS_DISK_HANGS = 2,
    VITALS_DISK_FAILED = 4,
    VITALS_PERSISTENT = 8, /* The node has appendonly yes. */
    VITALS_LOADING = 16,
    /* The node's group is in recovery (enum group_recovery): it waits for members, or has no member
     * that provably has all acknowledged writes. */
    VITALS_GROUP_WAITS = 32,
    VITALS_GROUP_UNPROVEN = 64,
    /* Of the group's members that are back, this one has the most data. */
    VITALS_BEST_COPY = 128,
    /* The node has found no slots whose move would improve the balance. */
    VITALS_KEEPS_SLOTS = 256,
    VITALS_RESTORING = 512, /* A backup is being restored into the node. */
    /* These are about the CDC slots of the node's group (node/data/cdc/ticker.h). */
    VITALS_HAS_FEEDS = 1024, /* The group has CDC slots. */
    VITALS_UNREAD = 2048,    /* A primary has changes that a CDC consumer has not confirmed. */
    /* The unconfirmed changes include the arrival of hash slots from another group. */
    VITALS_UNREAD_ARRIVAL = 4096,
    /* The node's full sync came after some of the unconfirmed changes, so its WAL lacks them. */
    VITALS_LACKS_UNREAD = 8192,
    /* A CDC consumer is still reading its initial snapshot from this node. */
    VITALS_HOLDS_SNAPSHOT = 16384,
    VITALS_FEW_REPLICAS = 32768, /* The node refuses writes because of min-replicas-to-write. */
    VITALS_UNFIT = 65536,   /* The node has lately been isolated or slow, or has just started. */
    VITALS_STALLS = 131072, /* It is slow because of its machine or disk, not of its work. */
};
#define VITALS_SICK (VITALS_SHARD_HANGS | VITALS_DISK_HANGS | VITALS_DISK_FAILED)

struct node_vitals {
    /* Gossip itself fills in node, incarnation, counter and suspected. */
    struct topo_id node;
    uint64_t incarnation, counter;
    bool suspected;
    struct bytes machine; /* The setting cluster-machine; empty if it is not set. */
    uint32_t flags;
    uint32_t cpu_percent; /* 100 means one CPU fully used. */
    uint32_t ops_per_s, blocked_percent, delay_ms;
    uint32_t slots; /* How many slots the node's group owned when the figures below were taken. */
    uint64_t keys, data_bytes, memory_bytes, memory_max_bytes, disk_free_bytes;
    uint64_t offset; /* The replication offset. */
    /* The 99th percentile of latency and the error rate, over the last five seconds. */
    uint32_t p99_us, errors_per_min;
    /* How long a shard has currently been blocked, or 0 if less than a second. */
    uint32_t waiting_ms;
    /* How many of the node's links are at fault, and the worst of them, whose round trip time is 0
     * if it is cut.  */
    uint32_t bad_links, worst_link_ms;
    struct topo_id worst_link;
};

struct gossip_opts {
    struct topo_member me;
    uint64_t seed;
    /* Sends a message of `type` on the HEALTH channel. It may be lost. */
    void (*send)(void *ctx, struct topo_id to, uint8_t type, struct bytes body);
    void *ctx;
};

struct gossip;
struct gossip *gossip_new(const struct gossip_opts *opts);
void gossip_free(struct gossip *g); /* Accepts NULL. */

/* Offers this node's current vitals. They are published only if they have changed, and small
 * changes wait longer in a larger cluster. */
void gossip_offer(struct gossip *g, const struct topology *t, uint64_t now_ms,
                  struct node_vitals vitals);
/* Drives the gossip rounds. Call it about every 25 ms. */
void gossip_tick(struct gossip *g, const struct topology *t, uint64_t now_ms);
/* Handles a message. Returns false if it is not a valid gossip message. */
bool gossip_receive(struct gossip *g, uint64_t now_ms, struct topo_id from, uint8_t type,
                    struct bytes body);
/* Returns a node's latest vitals, or NULL if none have arrived. The result is valid until the
 * next gossip_offer(), gossip_tick() or gossip_receive(). */
const struct node_vitals *gossip_vitals(const struct gossip *g, struct topo_id node);

#endif
