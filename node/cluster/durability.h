/* node/cluster/durability.h: slots keep their durability when they change their group. */
#ifndef MOON_NODE_CLUSTER_DURABILITY_H
#define MOON_NODE_CLUSTER_DURABILITY_H

#include "cluster/topology/topology.h"
#include "node/cluster/change.h"

#define DURABILITY_NEEDS_LOG                                                                       \
    "These slots are served in mode sync-fsync, which needs appendonly yes on the target: set "    \
    "that first"

enum durability_verdict {
    DURABILITY_KEPT,
    /* The target has no slots yet, and has to take on the mode in *raise_out first. */
    DURABILITY_RAISE,
    /* `why` has the error. */
    DURABILITY_REFUSED,
};
/* Judges an entry that is about to be proposed by the node `me`. `has_log`: that node runs with appendonly yes. */
enum durability_verdict durability_check(const struct topology *t,
                                         const struct cluster_change *change, struct topo_id me,
                                         bool has_log, struct topo_group_mode *raise_out,
                                         struct buf *why);

#endif
