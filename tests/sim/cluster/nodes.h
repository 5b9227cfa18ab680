/* tests/sim/cluster/nodes.h: the nodes of sim_cluster. Consecutive hosts form a group. One spare
 * host can join later. */
#ifndef MOON_TESTS_SIM_CLUSTER_NODES_H
#define MOON_TESTS_SIM_CLUSTER_NODES_H

#include "cluster/control/broadcast.h"
#include "cluster/control/loop_priv.h" /* lint: allow private-headers, it turns the loop and looks inside */
#include "cluster/failover/failover.h"
#include "shard/base/rng.h"
#include "tests/sim/cluster/network.h"

#define VOTER_TIMEOUT_MS 60000u
#define LEASE_MS 1000u

struct sim_node {
    struct loop *loop; /* NULL if the node is stopped */
    uint64_t due_ms, turned_ms;
    struct io_sim *machine;
    struct group *group;
    struct ctl_call proposal;
    uint64_t lease_until_ms, map_version;
    /* the real CPU time that its event loop used while it was the Raft leader */
    uint64_t leader_cpu_ns;
    uint64_t offset; /* the replication offset that its status reports */
    uint32_t vitals_flags;
    uint32_t stalled_percent;
    bool no_failover;
    char shown[96]; /* its state, as it was last printed */
    struct broadcast broadcast;
    uint32_t published; /* the number of the last published message that it has received */
    char ip[16];
    struct bus_address address;
};

extern struct sim_nodes {
    struct sim_node *at;
    uint32_t count;                   /* This count excludes the spare node. */
    uint32_t group_size, min_in_sync; /* 2 and 1, unless they are changed before nodes_lay_out() */
    struct rng rng;
    uint32_t timeout_ms;  /* the setting cluster-node-timeout */
    uint32_t published;   /* the number of the last message that node_publish() sent */
    bool loud;            /* Each change of a node's state is printed. */
    bool loading;         /* While this is set, the groups do nothing. */
    bool may_have_parted; /* Disks were rolled back, so a group may have two primaries for now. */
} nodes;

/* Exits with the message `what` unless `holds` is true. */
void require(bool holds, const char *what);

void nodes_open(uint32_t count, uint64_t seed, uint32_t timeout_ms);
void nodes_close(void);
/* Runs all nodes for `ms`, and checks that no group ever has two serving primaries. */
void nodes_run(uint64_t ms);
/* Starts `count` nodes as one cluster: all slots owned, all replicas in sync, host 0 the only voter. */
void nodes_lay_out(void);

void node_start(uint32_t host);
/* Publishes a numbered message from this host. Every node checks that it receives each such message
 * once and in order. */
void node_publish(uint32_t host);
void node_stop(uint32_t host);   /* Stops the node cleanly, leaving its disk intact. */
bool node_serves(uint32_t host); /* Returns true if the node is a primary that holds its lease. */
static inline const struct topology *node_topology(uint32_t host)
{
    return loop__topology(nodes.at[host].loop);
}

#endif
