/* node/cluster/links.h: a connection to another member over its bus port, for a thread that may block. The bus proves who this node
 * is, so the connection needs no password, and may run every command. */
#ifndef MOON_NODE_CLUSTER_LINKS_H
#define MOON_NODE_CLUSTER_LINKS_H

#include "cluster/topology/topology.h"
#include "shard/link/link.h"

/* Gives an initialised link its connection. False: none came in time, or the link was interrupted. */
MUST_CHECK bool cluster_dial(struct link *l, struct topo_id node_id, uint32_t wait_ms);

/* The ctl thread: the bus has dialled under a tag whose upper half is this. False: nobody waits for that connection any more. */
#define CLUSTER_DIAL UINT32_MAX
struct bus_bulk;
bool cluster_take_link(const struct bus_bulk *bulk);

/* Any thread: the newest slot map, held, and this node's place in it; or NULL. */
struct slotmap *cluster_hold_map(uint16_t *me_out);

#endif
