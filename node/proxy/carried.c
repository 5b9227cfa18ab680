/* node/proxy/carried.c: the receiving end of a link from another node, on the link's worker. Each
 * of the link's channels (one per remote client) is an ordinary connection whose stream is the link
 * instead of a socket. So blocking, WATCH, TXN and the waits for disk and replicas work as for any
 * client, and no channel delays another.
 *
 * A stream keeps its channel number in `slot`. Its input cannot be paused, and need not be: the
 * other node limits the requests that a client has in flight. */
#include "node/proxy/link.h"

/* Backpressure: above this much unsent output on a link, the connections that have written to it
 * cannot send more. */
#define CONGESTED_BYTES (2u << 20)

static struct conn *conn_of(struct io_stream *s)
{
    return container_of(s, struct conn, stream);
}

static void stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    struct proxy_link *l = container_of(io, struct proxy_link, io);
    link__write(l, s->slot, bytes_view(data, len));
    s->backend_next = l->sending;
    s->state = 1;
    l->sending = s;
}

static void stream_close(struct io *io, struct io_stream *s)
{
    struct proxy_link *l = container_of(io, struct proxy_link, io);
    for (struct io_stream **at = &l->sending; s->state != 0; at = (void *)&(*at)->backend_next) {
        if (*at != s) continue;
        *at = s->backend_next;
        break;
    }
    *link__end(l, s->slot) = NULL;
    link__signal(l, s->slot, FRAME_CLOSE);
    s->backend_next = l->closed;
    l->closed = s;
    link__wake(l);
}

static void stream_ignore(struct io *io, struct io_stream *s)
{
    (void)io, (void)s;
}

const struct io_ops carried__ops = {.stream_send = stream_send,
                                    .stream_close = stream_close,
                                    .stream_pause = stream_ignore,
                                    .stream_resume = stream_ignore};

/* True if the link has too much unsent output. At shutdown any unsent output is too much, because a
 * connection closes after its last send, which must have left the node by then. */
static bool is_congested(const struct proxy_link *l)
{
    return link__unsent_bytes(l) > (l->worker->stage == WORKER_RUNS ? CONGESTED_BYTES : 0);
}

void carried__finish(struct proxy_link *l)
{
    for (struct io_stream *s; (s = l->sending) != NULL && !is_congested(l);) {
        l->sending = s->backend_next;
        s->state = 0;
        s->events->on_sent(s, 0);
    }
    for (struct io_stream *s; (s = l->closed) != NULL; l->streams--) {
        l->closed = s->backend_next;
        s->events->on_gone(s);
    }
}

bool carried__is_due(const struct proxy_link *l)
{
    if (l->sending == NULL || is_congested(l)) return false;
    for (struct io_stream *s = l->sending; s != NULL; s = s->backend_next) {
        const struct conn *c = conn_of(s);
        if (conn_output_bytes(c) > c->sending.len || c->waits != 0 || c->returned_count > 0 ||
            (c->flags & CONN_CLOSE_AFTER_REPLY))
            return true;
    }
    return false;
}

void carried__hear(struct conn *c, struct bytes data)
{
    /* New input means that the client's blocking request has been answered, so a pending CLIENT
     * UNBLOCK no longer applies. */
    if (proxy__of(c) != NULL) proxy__of(c)->peer.unblocks = false;
    c->stream.events->on_data(&c->stream, data.data, data.len);
}

static void open_channel(struct proxy_link *l, uint32_t channel)
{
    if (l->worker->stage != WORKER_RUNS) {
        link__signal(l, channel, FRAME_REFUSE);
        return;
    }
    struct conn *c = conn__open_carried(l->worker, &l->io, l->address);
    c->stream.slot = channel;
    *link__end(l, channel) = c;
    l->streams++;
    peer__begin(c);
}

bool carried__take_signal(struct proxy_link *l, uint32_t channel, enum frame_type type)
{
    struct conn *c = *link__end(l, channel);
    if (type == FRAME_OPEN ? c != NULL : type == FRAME_REFUSE || type > FRAME_UNBLOCK_ERROR)
        return false;
    if (type == FRAME_OPEN) open_channel(l, channel);
    if (c == NULL || (c->flags & CONN_CLOSING)) return true;
    if (type == FRAME_CLOSE) {
        conn__hear_end(c);
        return true;
    }
    proxy__of(c)->peer.unblocks = true;
    proxy__of(c)->peer.unblocks_by_error = type == FRAME_UNBLOCK_ERROR;
    proxy__wake(proxy__of(c));
    return true;
}
