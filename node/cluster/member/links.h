/* node/cluster/member/links.h: lets a thread that may block open a RESP connection to another member
 * through its bus port. The bus authenticates this node, so the connection needs no password and
 * may run every command. */
#ifndef MOON_NODE_CLUSTER_MEMBER_LINKS_H
#define MOON_NODE_CLUSTER_MEMBER_LINKS_H

#include "cluster/topology/topology.h"
#include "shard/link/link.h"

/* Connects an initialised link to the node, blocking for up to wait_ms. Returns false on timeout
 * or if the link was interrupted. */
MUST_CHECK bool cluster_dial(struct link *l, struct topo_id node_id, uint32_t wait_ms);

/* cluster_dial() tags its connections, and CLUSTER_DIAL is the upper half of each such tag. The
 * control thread passes such a connection to cluster_take_link(), which returns false if no thread
 * waits for it any more. */
#define CLUSTER_DIAL UINT32_MAX
struct bus_bulk;
bool cluster_take_link(const struct bus_bulk *bulk);

#endif
