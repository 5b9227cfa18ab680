/* cluster/topology/show.h: builds the replies of the read-only CLUSTER subcommands from a slot
 * map. The formats are Redis's, byte for byte; tests compare them with recorded replies of Redis
 * 7.0.15. The functions are pure, so any thread that holds the map may call them. */
#ifndef MOON_CLUSTER_TOPOLOGY_SHOW_H
#define MOON_CLUSTER_TOPOLOGY_SHOW_H

#include "cluster/topology/slotmap.h"
#include "shard/resp/reply.h"

/* The values of the setting cluster-preferred-endpoint-type. */
enum cluster_endpoint { CLUSTER_BY_IP, CLUSTER_BY_HOSTNAME, CLUSTER_BY_NOTHING };

/* Selects which address and port of a node a client is given. */
struct cluster_client {
    enum cluster_endpoint endpoint;
    bool tls; /* The client is connected over TLS. */
};
struct bytes cluster_host_for(struct cluster_client client, const struct topo_node_info *info);
uint16_t cluster_port_for(struct cluster_client client, const struct topo_node_info *info);

/* This node's view of another node. For this node itself, the ping times are 0 and `connected`
 * is true. */
struct cluster_peer {
    /* Wall-clock times: since when a ping is unanswered (0 if none is), and when the last answer
     * came. */
    int64_t ping_ms, pong_ms;
    bool connected;
    bool suspected;   /* This node suspects that the peer has failed; the cluster may not agree. */
    uint32_t reports; /* How many other nodes suspect the peer. */
    /* The peer's last reported replication offset; 0 for a replica that is still loading. */
    uint64_t offset;
};

struct cluster_messages {
    const char *type; /* The name of the message type, such as "ping". */
    uint64_t sent, received;
};

/* The figures of the agent's health survey (cluster/agent/survey.h). */
struct cluster_health {
    uint32_t nodes_slow, nodes_with_bad_links, groups_short, groups_in_one_place;
    uint32_t groups_refusing; /* Groups whose primary is up and refuses writes. */
    uint32_t copies_min;      /* The fewest in-sync copies of any group that owns slots. */
    bool shape_unmet;
    char problems[96]; /* The codes of the survey's problems, each followed by a comma. */
    bool unplaced;     /* This node has not been given its role yet. */
};

/* The fields of CLUSTER INFO that Redis does not have. */
struct cluster_control {
    const char *raft_role;      /* "leader", "follower", "candidate", "observer" or "none". */
    struct topo_id raft_leader; /* All zeros if the leader is unknown. */
    uint64_t raft_term, raft_commit, raft_applied, raft_snapshot, version;
    uint32_t raft_members, raft_voters_up;
    bool raft_vote_to_spare; /* The Raft log would keep its majority without any one node. */
    bool awaits_vote;        /* This node is needed as a Raft voter, but is not one yet. */
    char raft_failure[160];  /* Why the Raft log has stopped; empty while it is healthy. */
    uint32_t groups_sync, groups_async, groups_down, migrations;
    bool definitions_pending;
    uint32_t definitions_aside, definitions_awaited;
    const char *admission; /* The rule for joining the cluster, or NULL until it is known. */
    struct cluster_health health;
};

struct cluster_view {
    const struct slotmap *map;
    uint16_t me;                      /* This node's index in the map. */
    const struct cluster_peer *peers; /* One for each node of the map, in the same order. */
    enum cluster_endpoint endpoint;
    bool tls;           /* The client is connected over TLS, so it is given TLS ports. */
    bool full_coverage; /* The setting cluster-require-full-coverage. */
    /* This node is a primary that may not serve at present (cluster/failover/failover.h). */
    bool refusing;
    const struct cluster_messages *messages;
    uint32_t messages_count;
    uint64_t links_limit_exceeded;
    struct cluster_control control;
};

struct cluster_link {
    struct topo_id node;
    bool outgoing;
    int64_t created_ms;
    bool reads, writes; /* The I/O events that the link waits for. */
    uint64_t buffer_allocated, buffer_used;
};

void cluster_show_info(const struct cluster_view *v, struct reply *r);
void cluster_show_nodes(const struct cluster_view *v, struct reply *r);
void cluster_show_slots(const struct cluster_view *v, struct reply *r);
void cluster_show_shards(const struct cluster_view *v, struct reply *r);
void cluster_show_replicas(const struct cluster_view *v, struct bytes node, struct reply *r);
void cluster_show_myid(const struct cluster_view *v, struct reply *r);
void cluster_show_myshardid(const struct cluster_view *v, struct reply *r);
void cluster_show_links(const struct cluster_link *links, uint32_t count, struct reply *r);
void cluster_show_keyslot(struct bytes key, struct reply *r);
/* Returns true if CLUSTER INFO would report cluster_state:ok. */
bool cluster_is_ok(const struct cluster_view *v);

/* These parse the arguments of CLUSTER COUNTKEYSINSLOT (a slot) and GETKEYSINSLOT (a slot and a
 * count). On false they have written an error reply. */
MUST_CHECK bool cluster_parse_slot(struct bytes slot, uint16_t *slot_out, struct reply *r);
MUST_CHECK bool cluster_parse_slot_count(struct bytes slot, struct bytes count, uint16_t *slot_out,
                                         uint64_t *count_out, struct reply *r);

#endif
