/* cluster/control/broadcast.h: batches of bytes of any size to all nodes that have a link, in order, at most once. A batch is kept
 * once however many nodes it goes to, and fed to each link as that drains, so control messages find little before them.
 * On the loop's thread. */
#ifndef MOON_CLUSTER_CONTROL_BROADCAST_H
#define MOON_CLUSTER_CONTROL_BROADCAST_H

#include "cluster/control/loop.h"

#define BROADCAST_BACKLOG_BYTES                                                                    \
    (128u << 20) /* a node that is further behind misses the oldest batches */

struct broadcast { /* all zeros at first */
    struct broadcast_batch *oldest, *newest;
    size_t bytes;
    struct broadcast_link *links;
    uint64_t log_at_ms;
};

void broadcast_link(struct broadcast *b, struct topo_id node, bool up);
void broadcast_add(struct broadcast *b, struct buf batch,
                   bool own_group_only);                  /* takes the batch */
void broadcast_send(struct broadcast *b, struct loop *l); /* in each turn */
/* `arrives` takes a batch that is complete. False: not a message of a broadcast. */
bool broadcast_receive(struct broadcast *b, struct topo_id from, uint16_t channel, uint8_t type,
                       struct bytes body, void (*arrives)(struct buf batch));
void broadcast_free(struct broadcast *b);

#endif
