/* cluster/failover/orders.h: the interface between a group's control plane
 * (cluster/failover/failover.h: the primary, the in-sync set, leases) and its data plane
 * (replication streams, acknowledgements, commit waits).
 *
 * The control thread hands the data plane a complete set of orders whenever any of them changes,
 * and fetches a report in every event-loop iteration. Both are plain values that are copied
 * between threads. */
#ifndef MOON_CLUSTER_FAILOVER_ORDERS_H
#define MOON_CLUSTER_FAILOVER_ORDERS_H

#include "cluster/failover/lineage.h"
#include "shard/base/boot_clock.h"

/* The clock that a real node, as opposed to the simulator, uses for leases. */
static inline uint64_t group_clock_ms(void)
{
    return clock_boot_ms();
}

/* A primary sends a reply that depends on data only if its lease was still valid after the command
 * ran; otherwise the reply waits until the lease is extended. The lease is passed separately from
 * the orders, because it changes ten times a second.
 *
 * GROUP_LEASE_FOREVER is the lease of a primary that no member could replace. Such a primary need
 * not read the clock. */
#define GROUP_LEASE_FOREVER UINT64_MAX

enum group_role {
    /* The node neither receives nor sends a replication stream, and keeps its data as it is. It
     * has just started, is running for promotion, or has lost its primary. */
    GROUP_FENCED,
    GROUP_REPLICA, /* Replicates from `primary`, only in that incarnation and `history`. */
    /* Acts as primary, after applying everything that it acknowledged as a replica. */
    GROUP_PRIMARY,
};

/* How the node treats data commands, including reads, for the slots of which it is the primary. */
enum group_service {
    GROUP_SERVE,
    GROUP_HOLD, /* New commands wait, and are routed again afterwards. */
    /* Commands get CLUSTERDOWN. Connections with replies in a commit wait are closed. */
    GROUP_REFUSE,
};

struct group_orders {
    uint64_t serial; /* Rises with every change of the orders. */
    enum group_role role;
    enum group_service service;
    struct topo_cluster_id cluster;
    struct topo_id group;
    /* The group's epoch. Unlike `history`, it also changes with the slots and the in-sync set;
     * replication streams survive such a change. */
    uint64_t epoch;
    uint64_t history; /* Changes with every promotion; streams of another history are refused. */
    enum topo_mode mode;
    bool has_slots;
    struct topo_member me, primary;
    struct lineage_source source; /* Where the primary's data comes from. */
    /* On a primary: fewer members are in sync than the group requires, so writes get NOREPLICAS
     * and nothing commits. */
    bool too_few;
    /* On a primary: all other members. Acknowledgements count only from the incarnation named
     * here. */
    uint32_t replicas_count;
    struct group_replica {
        struct topo_member who;
        /* Commits wait for this replica, because it is in the in-sync set or about to enter it. */
        bool awaited;
    } replicas[TOPOLOGY_MEMBERS_MAX];
};

/* How much data a member has. Positions are compared by `history` first; all zeros means
 * unknown. */
struct group_position {
    uint64_t history; /* The history (see group_orders) in which the newest data was written. */
    uint64_t offset;  /* Bytes of that history, summed over the WALs of all shards. */
};

#define GROUP_NO_STREAM UINT32_MAX

struct group_report {
    /* The serial number of the newest orders that every shard has put into effect. Under GROUP_HOLD
     * it is reported only when no command is still in flight. */
    uint64_t serial;
    /* The data is a complete copy as of some moment. It is false while the node loads, and from
     * the first change of a full sync or repair to the last, even across a restart. */
    bool intact;
    bool persistent;  /* The node's data survives a restart (appendonly yes). */
    bool disk_failed; /* The node's WAL cannot be written. */
    bool disk_low;    /* The node refuses writes that add data, to keep its disk's reserve. */
    /* A shard has not returned to its event loop for a while, so it neither sends writes nor
     * reads acknowledgements. */
    bool stalled;
    /* A shard or its disk has made no progress for so long that another member should become
     * primary. */
    bool hangs;
    struct group_position position;
    struct lineage lineage; /* Valid only if `intact` is set. */
    /* On a primary: the progress of the replicas, in any order. A member that is not listed has
     * no replication stream. */
    uint32_t replicas_count;
    struct group_progress {
        struct topo_member who;
        /* The replica has acknowledged (with sync-fsync: as durable) everything that any shard
         * here had written `lag_ms` ago. The value may be too high, but never too low. 0 means
         * that it has everything, and GROUP_NO_STREAM that a stream is down or in a full sync or
         * repair. */
        uint32_t lag_ms;
    } replicas[TOPOLOGY_MEMBERS_MAX];
};

#endif
