/* cluster/membership/place.h: what is known of a node beside the topology, and where it runs, for keeping copies and
 * votes apart. */
#ifndef MOON_CLUSTER_MEMBERSHIP_PLACE_H
#define MOON_CLUSTER_MEMBERSHIP_PLACE_H

#include "cluster/gossip/gossip.h"
#include "shard/base/crc.h"

struct sighting {
    bool alive;
    uint64_t silent_ms;               /* 0 for a node that this one does not watch */
    const struct node_vitals *vitals; /* NULL: none have come */
};

/* Checksums of the names; 0: not known. */
struct place {
    uint32_t zone, machine;
};

/* A node that names no machine, or whose vitals are not known (NULL), is located by its IP address. */
static inline struct place place_of(const struct topo_node_info *info,
                                    const struct node_vitals *vitals)
{
    struct bytes machine = vitals != NULL && vitals->machine.len > 0 ? vitals->machine : info->ip;
    return (struct place){.zone = info->az.len > 0 ? crc32c(1, info->az.data, info->az.len) | 1 : 0,
                          .machine =
                              machine.len > 0 ? crc32c(1, machine.data, machine.len) | 1 : 0};
}

/* How bad it is that two copies are at these places. A shared zone weighs more than any number of shared machines. */
static inline uint32_t place_overlap(struct place a, struct place b)
{
    return (a.zone != 0 && a.zone == b.zone ? 1024u : 0u) +
           (a.machine != 0 && a.machine == b.machine);
}

#endif
