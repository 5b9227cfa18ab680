/* cluster/failover/orders.h: all that passes between the control plane of a group (cluster/failover/failover.h: who is primary,
 * who is in sync, leases) and its data plane (streams, acknowledgements, gates of replies). Orders go down, whole,
 * whenever one of them changes; a report is fetched at every turn of the ctl thread. Both are plain values. */
#ifndef MOON_CLUSTER_FAILOVER_ORDERS_H
#define MOON_CLUSTER_FAILOVER_ORDERS_H

#include "cluster/topology/entry.h"
#include "shard/base/boot_clock.h"
#include "shard/base/limits.h"

/* The clock of leases in a real node. */
static inline uint64_t group_clock_ms(void)
{
    return clock_boot_ms();
}

/* A reply that depends on data leaves a primary only if, after its command ran, the clock was read below the end of
 * the lease; else it waits for a longer lease. The lease is passed beside the orders, as it changes ten times a
 * second. This one is that of a primary whom nobody can replace: no clock needs to be read. */
#define GROUP_LEASE_FOREVER UINT64_MAX

enum group_role {
    /* Follows nobody, feeds nobody, keeps its data as it is: a node that has just started, a replica that stands
     * for promotion, or one whose primary is gone. */
    GROUP_FENCED,
    GROUP_REPLICA, /* follows `primary`, in that incarnation and `history` only */
    GROUP_PRIMARY, /* first applies all that it has ever acknowledged as a replica */
};

/* What becomes of commands on data, reads too, that the slot map sends to this node as their primary. */
enum group_service {
    GROUP_SERVE,
    GROUP_HOLD,   /* none begins: they wait, and are routed anew afterwards */
    GROUP_REFUSE, /* CLUSTERDOWN; connections whose replies still wait at a gate are closed */
};

struct group_orders {
    uint64_t serial; /* rises with every change */
    enum group_role role;
    enum group_service service;
    struct topo_id group;
    uint64_t epoch;   /* also moves with slots and the in-sync set: streams outlive it */
    uint64_t history; /* moves with every promotion: streams of another one are refused */
    enum topo_mode mode;
    struct topo_member me, primary;
    /* Of a primary. Fewer are in sync than the group asks for: writes get NOREPLICAS, and commits stand still. */
    bool too_few;
    /* Of a primary: all other members. Acknowledgements count only from the incarnation named here. */
    uint32_t replicas_count;
    struct group_replica {
        struct topo_member who;
        bool awaited; /* commits wait for it: it is in the in-sync set, or about to be */
    } replicas[TOPOLOGY_MEMBERS_MAX];
};

/* How much a member has; compared between members, `history` first. All zero: not known. */
struct group_position {
    uint64_t history; /* in which its newest data was written */
    uint64_t offset;  /* bytes of that history, all logs summed */
};

#define GROUP_NO_STREAM UINT32_MAX

struct group_report {
    /* Of the newest orders that every shard obeys; under GROUP_HOLD, with no command still under way. */
    uint64_t serial;
    /* Its data is a whole copy of some moment. False while the node loads, and from the first change by a full
     * sync or a repair to the last, across a restart too. */
    bool intact;
    bool persistent;  /* what it has comes back after a restart: appendonly yes */
    bool disk_failed; /* its log takes no writes */
    /* A shard has not returned to its event loop for a while, so it neither sends writes nor reads acknowledgements. */
    bool stalled;
    /* A shard or its disk has made no progress for so long that another member should serve. */
    bool hangs;
    struct group_position position;
    /* Of a primary, in any order; a member that is not listed has no stream. */
    uint32_t replicas_count;
    struct group_progress {
        struct topo_member who;
        /* It has acknowledged (sync-fsync: as durable) all that any shard here had written `lag_ms` ago. May be too
         * high, never too low. 0: it has everything. GROUP_NO_STREAM: a stream is down, or in a full sync or repair. */
        uint32_t lag_ms;
    } replicas[TOPOLOGY_MEMBERS_MAX];
};

#endif
