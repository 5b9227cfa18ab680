/* cluster/control/broadcast.h: sends batches of published messages, of any size, to all reachable
 * nodes, in order and at most once. Runs on the control thread.
 *
 * A batch is stored once, however many nodes it goes to. It is fed to each link in pieces as the
 * link drains, so control messages never queue behind much of it. Where links are opened on
 * demand, a batch waits for them. Where one is cut, it goes through a third node. */
#ifndef MOON_CLUSTER_CONTROL_BROADCAST_H
#define MOON_CLUSTER_CONTROL_BROADCAST_H

#include "cluster/control/loop.h"
#include "shard/base/buf.h"

/* A node that falls further behind than this misses the oldest batches. */
#define BROADCAST_BACKLOG_BYTES (128u << 20)

struct broadcast { /* Zero-initialise before use. */
    struct broadcast_batch *oldest, *newest;
    size_t bytes;
    struct buf links; /* An array of struct broadcast_link, sorted by node id. */
    uint64_t log_at_ms;
};

void broadcast_link(struct broadcast *b, struct topo_id node, bool up);
/* Queues `batch` for all reachable nodes, and takes ownership of it. */
void broadcast_add(struct broadcast *b, struct loop *l, struct buf batch, bool own_group_only);
/* Feeds the queued batches to the links. Call it in every event-loop iteration. */
void broadcast_send(struct broadcast *b, struct loop *l);
/* Handles one piece of a batch. When the batch is complete, `arrives` is called and takes
 * ownership of it. Returns false if the message is not a broadcast. */
bool broadcast_receive(struct broadcast *b, struct topo_id from, uint16_t channel, uint8_t type,
                       struct bytes body, void (*arrives)(struct buf batch));
/* Returns true if the process can hold and deliver so many bytes of received messages. It logs a refusal. */
bool broadcast_fits(size_t bytes);
void broadcast_free(struct broadcast *b);

#endif
