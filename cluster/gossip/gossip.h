/* cluster/gossip/gossip.h: spreads what needs no consensus, the vitals of each node and suspicions, to all nodes.
 * Why it works as it does: docs/adr/0050-gossip-is-pulled.md.
 *
 * It has no clock or socket of its own, so the simulator runs the same code. All calls come from the control thread. */
#ifndef MOON_CLUSTER_GOSSIP_GOSSIP_H
#define MOON_CLUSTER_GOSSIP_GOSSIP_H

#include "cluster/topology/topology.h"

#define GOSSIP_LEVEL 2u /* the feature level of programs that take part */
#define VITALS_MACHINE_BYTES_MAX 63u
#define VITALS_SLOW_PERCENT                                                                        \
    50u /* a node that is blocked for this share of the time counts as slow */

/* These numbers are on the wire. */
enum vitals_flag {
    VITALS_SHARD_HANGS = 1,
    VITALS_DISK_HANGS = 2,
    VITALS_DISK_FAILED = 4,
    VITALS_PERSISTENT = 8, /* appendonly yes */
    VITALS_LOADING = 16,
};
#define VITALS_SICK (VITALS_SHARD_HANGS | VITALS_DISK_HANGS | VITALS_DISK_FAILED)

struct node_vitals {
    /* Gossip itself fills in these four. */
    struct topo_id node;
    uint64_t incarnation, counter;
    bool suspected;
    struct bytes machine; /* cluster-machine; empty: not set */
    uint32_t flags;
    uint32_t cpu_percent; /* of one CPU */
    uint32_t ops_per_s, blocked_percent, delay_ms;
    uint32_t slots; /* that its group owned when the figures below were taken */
    uint64_t keys, data_bytes, memory_bytes, memory_max_bytes, disk_free_bytes;
    uint64_t offset; /* of replication */
};

struct gossip_opts {
    struct topo_member me;
    uint64_t seed;
    /* Messages may be lost. `type` belongs to the HEALTH channel. */
    void (*send)(void *ctx, struct topo_id to, uint8_t type, struct bytes body);
    void *ctx;
};

struct gossip;
struct gossip *gossip_new(const struct gossip_opts *opts);
void gossip_free(struct gossip *g); /* NULL is fine */

/* Offers this node's present vitals. They are published if they are news; small changes wait longer in a larger cluster. */
void gossip_offer(struct gossip *g, const struct topology *t, uint64_t now_ms,
                  struct node_vitals vitals);
void gossip_tick(struct gossip *g, const struct topology *t,
                 uint64_t now_ms); /* every 25 ms or so */
/* False: it is no message of gossip. */
bool gossip_receive(struct gossip *g, uint64_t now_ms, struct topo_id from, uint8_t type,
                    struct bytes body);
/* NULL: nothing was heard of that node. The result is valid until the next call above. */
const struct node_vitals *gossip_vitals(const struct gossip *g, struct topo_id node);

#endif
