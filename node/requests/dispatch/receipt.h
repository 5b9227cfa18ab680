/* node/requests/dispatch/receipt.h: receipts for the writes that another node has forwarded. A receipt holds
 * the write's ticket and its reply, and reaches the replicas together with the write. If this node
 * dies, its successor can therefore tell the other node what became of the write. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_RECEIPT_H
#define MOON_NODE_REQUESTS_DISPATCH_RECEIPT_H

#include "node/requests/dispatch/forward.h"

struct ticket {       /* Identifies one forwarded request in the whole cluster. */
    uint64_t channel; /* 0 if the request has no ticket. */
    uint64_t serial;  /* Rises with every request on the channel. */
};

extern struct receipt_hooks { /* node/cluster/proxy sets these functions. */
    struct ticket (*ticket_of)(const struct conn *c, bool writes);
    void (*issue)(struct ticket ticket, uint64_t shards, struct bytes reply);
} receipt_hooks;

/* Returns the ticket of c's current request, whose command has these flags. A read has one only if
 * writes follow it, after which it could not be repeated. */
static inline struct ticket receipt_ticket(const struct conn *c, uint32_t flags)
{
    return unlikely(c->flags & CONN_PEER) ? receipt_hooks.ticket_of(c, flags & MAY_WRITE)
                                          : (struct ticket){0};
}

/* Call this function right after a request has run on `shards`, while they are still held and before
 * they log anything else. The reply begins at `start`. */
static inline void receipt_issue(struct ticket ticket, uint64_t shards, const struct buf *out,
                                 size_t start)
{
    if (unlikely(ticket.channel != 0) && !worker_self()->script.again)
        receipt_hooks.issue(ticket, shards,
                            out->len > start ? bytes_view(out->data + start, out->len - start)
                                             : BYTES_LIT(""));
}

#endif
