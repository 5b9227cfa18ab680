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

/* A node that falls further behind than this misses the oldest batches. It does so sooner if this process
 * lacks the memory. */
#define BROADCAST_BACKLOG_BYTES (128u << 20)
#define BROADCAST_PIECE_BYTES (60u << 10) /* A piece fits in one frame. */

struct broadcast { /* Zero-initialise before use. */
    struct broadcast_batch *oldest, *newest;
    size_t bytes;
    struct buf links; /* An array of struct broadcast_link, sorted by node id. */
    uint64_t log_at_ms;
    /* Optional. It is called for a batch of which a node that is far behind gets only `sent` bytes. That node's
     * next batch is `notices`, which must fit in one piece. */
    void (*note_missed)(struct buf *notices, struct bytes batch, size_t sent);
    bool has_notices;
};

void broadcast_link(struct broadcast *b, struct topo_id node, bool up);
/* Queues `batch` for all reachable nodes, and takes ownership of it. */
void broadcast_add(struct broadcast *b, struct loop *l, struct buf batch, bool own_group_only);
/* `charges` is an array of struct account_charge. The first function keeps it for as long as the batch that
 * was just added. The second ends and frees it. */
void broadcast_keep_charges(struct broadcast *b, struct buf charges);
void broadcast_end_charges(struct buf *charges);
/* Feeds the queued batches to the links. Call it in every event-loop iteration. */
void broadcast_send(struct broadcast *b, struct loop *l);

/* What the receiver keeps of a message between two pieces. It is emptied when a batch ends or breaks off. */
struct broadcast_reader {
    struct buf start, message;
    size_t due;
};
typedef void broadcast_read(struct broadcast_reader *r, struct bytes piece);
/* Passes one piece of a batch to `read`, unless an earlier one was lost. Returns false if the message is
 * not a broadcast. */
bool broadcast_receive(struct broadcast *b, struct topo_id from, uint16_t channel, uint8_t type,
                       struct bytes body, broadcast_read *read);
void broadcast_free(struct broadcast *b);

#endif
