/* node/cluster/member/change.h: runs a command that changes the cluster. The change travels from the
 * connection's worker through worker 0 to the control thread. The reply is sent once the change
 * is committed and applied on this node, and from then on every worker routes by it. */
#ifndef MOON_NODE_CLUSTER_MEMBER_CHANGE_H
#define MOON_NODE_CLUSTER_MEMBER_CHANGE_H

#include "cluster/membership/membership.h"
#include "node/cluster/member/cluster.h"

enum change_kind { CHANGE_ENTRY, CHANGE_MEET, CHANGE_FORGET, CHANGE_RESET };
struct cluster_change {
    enum change_kind kind;
    uint32_t type; /* The entry type, for CHANGE_ENTRY. */
    union {
        struct topo_slot_assign assign;
        struct topo_slot_mark mark;
        struct topo_mig_plan plan;
        struct topo_mig_abort abort; /* The `reason` in this Raft entry must be a static string. */
        struct topo_group_epoch epoch;
        struct topo_replica_add replica;
        struct topo_replica_remove remove;
        struct topo_feature_level level;
        struct bus_address meet;
        struct topo_id forget;
        bool reset_id;
    };
    const char *status; /* The reply on success; NULL means OK. */
    /* Reply with `status` as a bulk string, or with the integer 1, instead. */
    bool as_bulk, as_count;
    /* For SETSLOT NODE: a refusal is no error if the slot already has the requested owner. */
    bool sets_owner;
};

/* Starts the change and replies to the client later. It copies the slot ranges and status that
 * `change` points to. */
void cluster_change(struct call *c, const struct cluster_change *change);

#endif
