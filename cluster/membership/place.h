/* cluster/membership/place.h: what is known of a node apart from the topology, and its place
 * (zone and machine). Places are used to spread data copies and Raft votes over failure domains.
 * The functions are pure. */
#ifndef MOON_CLUSTER_MEMBERSHIP_PLACE_H
#define MOON_CLUSTER_MEMBERSHIP_PLACE_H

#include "cluster/gossip/gossip.h"
#include "shard/base/crc.h"

struct sighting {
    bool alive;
    /* How long the node has been silent; 0 if it is alive or this node does not watch it. */
    uint64_t silent_ms;
    /* The node's load and health figures; NULL if none have arrived. */
    const struct node_vitals *vitals;
};

/* Checksums of the zone name and the machine name; 0 if unknown. */
struct place {
    uint32_t zone, machine;
};

/* Returns a node's place. Its IP address stands for the machine if it names none or `vitals` is
 * NULL. */
static inline struct place place_of(const struct topo_node_info *info,
                                    const struct node_vitals *vitals)
{
    struct bytes machine = vitals != NULL && vitals->machine.len > 0 ? vitals->machine : info->ip;
    return (struct place){.zone = info->az.len > 0 ? crc32c(1, info->az.data, info->az.len) | 1 : 0,
                          .machine =
                              machine.len > 0 ? crc32c(1, machine.data, machine.len) | 1 : 0};
}

/* Returns true if clients reach both nodes under the same host and port. */
static inline bool place_same_name(const struct topo_node_info *a, const struct topo_node_info *b)
{
    if (a->port != b->port || a->tls_port != b->tls_port || !bytes_equal(a->hostname, b->hostname))
        return false;
    return a->hostname.len > 0 || (a->ip.len > 0 && bytes_equal(a->ip, b->ip));
}

/* Returns the penalty for having two copies at these places. A shared zone costs more than any
 * number of shared machines. */
static inline uint32_t place_overlap(struct place a, struct place b)
{
    return (a.zone != 0 && a.zone == b.zone ? 1024u : 0u) +
           (a.machine != 0 && a.machine == b.machine);
}

#endif
