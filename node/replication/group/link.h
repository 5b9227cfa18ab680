/* node/replication/group/link.h: one connection between a primary and a replica: messages over a socket, with or without TLS. It
 * belongs to the thread of one worker, which polls it in every pass. */
#ifndef MOON_NODE_REPLICATION_GROUP_LINK_H
#define MOON_NODE_REPLICATION_GROUP_LINK_H

#include "cluster/bus/bulk.h"
#include "node/replication/group/wire.h"
#include "shard/rt/reactor.h"

#define FLOW_SILENCE_MS 5000u

struct flow_link {
    struct io_stream stream;
    struct reactor *reactor;
    struct tls *tls;
    struct buf in, out, wire; /* received; to be sent; with the kernel */
    size_t taken;             /* of `in` */
    uint64_t heard_ms, send_ms;
    bool paused, closing;
    const char *broken; /* NULL, or why it is of no use any more */
    /* Optional, for an owner that reads `in` itself and does not poll: bytes came or left, or it broke. */
    void (*notify)(void *owner);
    void *owner;
};
/* Takes what `bulk` owns. NULL: it failed, and all is closed. */
struct flow_link *flow_link_open(struct reactor *r, const struct bus_bulk *bulk);
void flow_link_close(struct flow_link *l);                   /* NULL is fine */
void flow_link_refuse(struct flow_link *l, const char *why); /* says why if it can, and closes */

/* The next message, valid until the next call. False: there is none; see l->broken. */
MUST_CHECK bool flow_link_next(struct flow_link *l, struct flow_message *out);
void flow_link_pause(struct flow_link *l, bool paused); /* receiving */

static inline void flow_link_put(struct flow_link *l, enum flow_type type, const void *body,
                                 size_t len)
{
    flow_message_put(&l->out, type, false, bytes_view(body, len));
}
static inline bool flow_link_busy(const struct flow_link *l)
{
    return l->wire.len > 0;
}
void flow_link_flush(struct flow_link *l);

#endif
