/* node/cluster/member/silence.h: tells the workers which nodes do not answer this one, so that no request
 * waits for them. The control thread measures that (cluster/membership/reach.c). */
#ifndef MOON_NODE_CLUSTER_MEMBER_SILENCE_H
#define MOON_NODE_CLUSTER_MEMBER_SILENCE_H

#include "cluster/topology/topology.h"

/* A link is cut at once when the node's process ends, and after a lease time and a half of silence. */
struct cluster_cut {
    uint64_t ms;           /* How long the link has been cut, or 0 if it is not. */
    struct topo_id detour; /* A third node that can pass requests on, or all zeros. */
    bool is_only_slow; /* The detour is better, but the link may still carry what is under way. */
};
struct cluster_cut cluster_cut(struct topo_id node);
/* Returns how long requests have had no way to the node, or 0 if they have one. */
uint64_t cluster_cut_ms(struct topo_id node);
/* Returns true for a replica that is not in sync, and whose data may be of any age. */
bool cluster_is_behind(struct topo_id node);
/* Reports that an answer from the node is overdue. If it stays silent for another lease time, its
 * link counts as cut. A large cluster measures most links only after this call. */
void cluster_probe(struct topo_id node);

#endif
