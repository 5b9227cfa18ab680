/* node/cluster/change.h: a command that changes the cluster. It goes by way of worker 0 to the ctl thread; its reply comes
 * when the change is committed and applied here, and from then on every worker routes by it. */
#ifndef MOON_NODE_CLUSTER_CHANGE_H
#define MOON_NODE_CLUSTER_CHANGE_H

#include "cluster/membership/membership.h"
#include "node/cluster/cluster.h"

enum change_kind { CHANGE_ENTRY, CHANGE_MEET, CHANGE_FORGET, CHANGE_RESET };
struct cluster_change {
    enum change_kind kind;
    uint32_t type; /* of an entry */
    union {
        struct topo_slot_assign assign;
        struct topo_slot_mark mark;
        struct topo_mig_plan plan;
        struct topo_mig_abort abort; /* with a static reason */
        struct topo_group_epoch epoch;
        struct topo_replica_add replica;
        struct topo_feature_level level;
        struct bus_address meet;
        struct topo_id forget;
        bool reset_id;
    };
    const char *status;     /* the reply; NULL: OK */
    bool as_bulk, as_count; /* instead: the status as a bulk string; the number 1 */
    bool sets_owner;        /* SETSLOT NODE: no error if the slot turns out to have that owner */
};

/* Replies later. All that `change` points to is copied. */
void cluster_change(struct call *c, const struct cluster_change *change);

#endif
