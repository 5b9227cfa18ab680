/* node/cluster/member/durability.h: makes sure that slots keep their durability mode when they move to
 * another group. The check is pure and runs on the control thread. */
#ifndef MOON_NODE_CLUSTER_MEMBER_DURABILITY_H
#define MOON_NODE_CLUSTER_MEMBER_DURABILITY_H

#include "cluster/topology/topology.h"
#include "node/cluster/member/change.h"

#define DURABILITY_NEEDS_LOG                                                                       \
    "These slots are served in mode sync-fsync, which needs appendonly yes on the target: set "    \
    "that first"

enum durability_verdict {
    DURABILITY_KEPT,
    /* The target has no slots yet, and must first take on the mode in *raise_out. */
    DURABILITY_RAISE,
    /* The move is refused, and `why` has the error. */
    DURABILITY_REFUSED,
};
/* Checks an entry that the node `me` is about to propose. `has_log` means that this node has a
 * WAL (appendonly yes). */
enum durability_verdict durability_check(const struct topology *t,
                                         const struct cluster_change *change, struct topo_id me,
                                         bool has_log, struct topo_group_mode *raise_out,
                                         struct buf *why);

#endif
