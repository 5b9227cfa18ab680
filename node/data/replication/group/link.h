/* node/data/replication/group/link.h: a link is one connection between a primary and a replica. It
 * carries the messages of wire.h over a socket, with or without TLS. It belongs to one worker,
 * which polls it in every event-loop iteration. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_LINK_H
#define MOON_NODE_DATA_REPLICATION_GROUP_LINK_H

#include "cluster/bus/bulk.h"
#include "node/data/replication/group/wire.h"
#include "shard/rt/reactor.h"

#define FLOW_SILENCE_MS 5000u

struct flow_link {
    struct io_stream stream;
    struct reactor *reactor;
    struct tls *tls;
    struct buf in, out, wire; /* Received bytes, bytes queued for sending, and bytes being sent. */
    size_t taken;             /* Bytes of `in` already parsed. */
    uint64_t heard_ms, send_ms;
    bool paused, closing;
    const char *broken; /* Why the link has failed, or NULL. */
    /* Optional callback for an owner that reads `in` itself instead of polling. It is called
     * when bytes arrive or were sent, and when the link fails. */
    void (*notify)(void *owner);
    void *owner;
};
/* Takes over the socket, TLS session and buffer of `bulk`. On failure it closes them and returns
 * NULL. */
struct flow_link *flow_link_open(struct reactor *r, const struct bus_bulk *bulk);
void flow_link_close(struct flow_link *l); /* Closes and frees a link. Accepts NULL. */
/* Sends REFUSE with the reason, if possible, and closes the link. */
void flow_link_refuse(struct flow_link *l, const char *why);

/* Returns the next message, valid until the next call. Returns false if there is none; l->broken
 * then tells whether the link has failed. */
MUST_CHECK bool flow_link_next(struct flow_link *l, struct flow_message *out);
/* Stops or resumes reading from the socket. */
void flow_link_pause(struct flow_link *l, bool paused);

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
