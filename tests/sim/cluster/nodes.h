/* tests/sim/cluster/nodes.h: the nodes of sim_cluster. Hosts 2g and 2g + 1 are
 * group g; one more host stands by, to join later. */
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
    uint64_t leader_cpu_ns; /* the real CPU time of its turns as the leader */
    uint64_t offset;        /* the replication offset that its status reports */
    uint32_t vitals_flags;
    struct broadcast broadcast;
    uint32_t published; /* the number of the last published message that it has received */
    char ip[16];
    struct bus_address address;
};

extern struct sim_nodes {
    struct sim_node *at;
    uint32_t count; /* This count excludes the spare node. */
    struct rng rng;
    uint32_t timeout_ms; /* the setting cluster-node-timeout */
    uint32_t published;  /* the number of the last message that node_publish() sent */
    bool loading;        /* While this is set, the groups do nothing. */
} nodes;

/* Ends the program with that text unless `holds`. */
void require(bool holds, const char *what);

void nodes_open(uint32_t count, uint64_t seed, uint32_t timeout_ms);
void nodes_close(void);
void nodes_run(uint64_t ms); /* It also checks that no group ever has two serving primaries. */
/* Starts `count` nodes as one cluster: all slots owned, all replicas in sync, host 0 the only voter. */
void nodes_lay_out(void);

void node_start(uint32_t host);
/* Each node requires that it receives all such messages once and in order. */
void node_publish(uint32_t host);
void node_stop(uint32_t host);   /* Stops the node cleanly, leaving its disk intact. */
bool node_serves(uint32_t host); /* Returns true if the node is a primary that holds its lease. */
static inline const struct topology *node_topology(uint32_t host)
{
    return loop__topology(nodes.at[host].loop);
}

#endif
