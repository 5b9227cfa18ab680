/* cluster/failover/reach.h: what failure detection (cluster/membership) tells the failover state
 * machine about this node's place in the network. It is a plain value. */
#ifndef MOON_CLUSTER_FAILOVER_REACH_H
#define MOON_CLUSTER_FAILOVER_REACH_H

#include <stdbool.h>
#include <stdint.h>

/* All zeros describe a node without network trouble. */
struct group_reach {
    bool isolated; /* The node has no good links with a majority of the Raft voters. */
    /* Its links with a majority of the voters have stalled lately, as lossy links do, while the rest
     * of its group seems to be running. */
    bool is_shaky;
    /* As the primary it could not meet MIN-IN-SYNC: it has steady links with too few replicas. */
    bool lacks_replicas;
    uint32_t bad_links; /* How many of its links with voters are slow or cut. */
    /* How long ago it sent the newest message that a majority of the voters has answered. */
    uint64_t unconfirmed_ms;
};

#endif
