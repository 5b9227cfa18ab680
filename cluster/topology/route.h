/* cluster/topology/route.h: decides from a slot map whether a request may run on this node. The
 * functions are pure and run on the workers. The errors, and the order in which they are
 * checked, are those of Redis. */
#ifndef MOON_CLUSTER_TOPOLOGY_ROUTE_H
#define MOON_CLUSTER_TOPOLOGY_ROUTE_H

#include "cluster/topology/show.h"
#include "shard/resp/reply.h"

enum route {
    ROUTE_HERE,
    ROUTE_UNSERVED,   /* No group owns the slot. */
    ROUTE_CROSSSLOT,  /* The keys are in different groups, or slots (see cross_slot). */
    ROUTE_DOWN,       /* The cluster is down: slots are unserved, or the map is unconfirmed. */
    ROUTE_DOWN_WRITE, /* The cluster is down and allows reads, but this is a write. */
    ROUTE_MOVED,      /* The slot belongs to another node. */
    ROUTE_ASK,        /* The slot is marked as migrating, and the keys are no longer here. */
};
struct route_rules {
    bool full_coverage;   /* The setting cluster-require-full-coverage. */
    bool reads_when_down; /* The setting cluster-allow-reads-when-down. */
    bool cross_slot;      /* The setting cluster-allow-cross-slot. */
};

#define ROUTE_TOO_OLD                                                                              \
    "CLUSTERDOWN This cluster was last run by Moon 0.1 or 0.2, which this release cannot run "     \
    "beside. Start all members with this release, or upgrade node by node to 0.3 first"

/* Routes a request whose keys hash to slots[0] to slots[count - 1]. `me` is this node's index in
 * the map. */
enum route route_slots(const struct slotmap *m, uint16_t me, const struct route_rules *rules,
                       const uint16_t *slots, uint32_t count, bool writes);
/* Writes the error reply for any route other than ROUTE_HERE. */
void route_reply(enum route route, const struct slotmap *m, uint16_t slot,
                 struct cluster_client client, struct reply *r);

#endif
