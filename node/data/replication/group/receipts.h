/* node/data/replication/group/receipts.h: carries the receipts of forwarded writes
 * (node/requests/dispatch/receipt.h) to the replicas, and looks them up after a promotion. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_RECEIPTS_H
#define MOON_NODE_DATA_REPLICATION_GROUP_RECEIPTS_H

#include "cluster/topology/entry.h"
#include "node/requests/dispatch/receipt.h"

/* Implements receipt_issue(). An empty reply says only that the request may have run. */
void receipts_issue(struct ticket ticket, uint64_t shards, struct bytes reply);

enum receipt_finding {
    RECEIPT_UNKNOWN,
    RECEIPT_NOT_RUN, /* Neither the request nor a later one of its channel has left an effect. */
    RECEIPT_FOUND,
    RECEIPT_OVERTAKEN, /* It has left no receipt, but a later request of its channel has. */
};
/* Tells what became of a request that was sent to `primary`, this node's predecessor. With
 * RECEIPT_FOUND, *reply_out is valid until the command that asked has ended. */
enum receipt_finding receipts_find(struct topo_member primary, struct ticket ticket,
                                   struct bytes *reply_out);
/* Makes c's next reply wait until the in-sync replicas have all that this primary has, in any mode. */
void receipts_await_replicas(struct conn *c);

#endif
