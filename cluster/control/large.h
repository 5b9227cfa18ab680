/* cluster/control/large.h: the size above which a cluster accepts a little delay in return for
 * less traffic and work per node. cluster/DESIGN.md explains what
 * changes and why. */
#ifndef MOON_CLUSTER_CONTROL_LARGE_H
#define MOON_CLUSTER_CONTROL_LARGE_H

#include "cluster/topology/topology.h"

#define CLUSTER_SMALL_NODES_MAX 32u

static inline bool cluster_is_large(const struct topology *t)
{
    return topology_nodes(t) > CLUSTER_SMALL_NODES_MAX;
}

#endif
