/* node/cluster/mux/carried.c: the receiving end of a link from another node, on the link's worker. Each
 * of the link's channels (one per remote client) is an ordinary connection whose stream is the link
 * instead of a socket. So blocking, WATCH, TXN and the waits for disk and replicas work as for any
 * client, and no channel delays another.
 *
 * A stream keeps its channel number in `slot`, and its credit in `backend`. Without credit it is like a
 * socket whose client does not read. While its input is paused, it gives the other node no credit. */
#include "node/cluster/mux/mux_priv.h"

#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

/* Backpressure: above this much unsent output on a link, the connections that have written to it
 * cannot send more. */
#define CONGESTED_BYTES (2u << 20)
/* A long reply goes in pieces, and each waits until the link has less than two unsent. */
#define PIECE_BYTES (128u << 10)
#define SHORT_BYTES (16u << 10) /* So much output need not wait for a congested link. */
#define NO_LIMIT INT64_MAX

/* In `backend`: the credit for output, the last credit for input, and the input since then. The window is 0 if
 * the other node knows no credit. */
enum { CREDIT, WINDOW, HEARD };
enum { STREAM_IDLE, STREAM_SENDS, STREAM_LACKS_CREDIT }; /* Only the second is on link.sending. */

static _Atomic uint32_t all_streams;

static struct conn *conn_of(struct io_stream *s)
{
    return container_of(s, struct conn, stream);
}

static void send_piece(struct mux_link *l, struct io_stream *s)
{
    size_t len = s->send_left < PIECE_BYTES ? s->send_left : PIECE_BYTES;
    if (len > s->backend[CREDIT]) len = s->backend[CREDIT];
    link__write(l, s->slot, bytes_view(s->send_data, len));
    s->backend[CREDIT] -= len;
    s->send_data += len;
    s->send_left -= len;
}

static void enlist(struct mux_link *l, struct io_stream *s)
{
    s->backend_next = l->sending;
    s->state = STREAM_SENDS;
    l->sending = s;
}

static void stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    struct mux_link *l = container_of(io, struct mux_link, io);
    conn_of(s)->active_ms = reactor_now_ms(&l->worker->shard.reactor);
    s->send_data = data;
    s->send_left = conn_of(s)->flags & CONN_GONE ? 0 : len;
    if (len <= SHORT_BYTES || link__unsent_bytes(l) <= CONGESTED_BYTES) send_piece(l, s);
    enlist(l, s);
}

/* A connection that was ended in order has answered all that it ran, except for a job at a shutdown.  */
static bool has_answered_all(const struct conn *c)
{
    return (c->flags & CONN_FIN) && (c->worker->stage == WORKER_RUNS || c->last_spec == NULL ||
                                     c->last_spec->spread != SPREAD_JOB);
}

static void stream_close(struct io *io, struct io_stream *s)
{
    struct mux_link *l = container_of(io, struct mux_link, io);
    for (struct io_stream **at = &l->sending; s->state == STREAM_SENDS;
         at = (void *)&(*at)->backend_next) {
        if (*at != s) continue;
        *at = s->backend_next;
        break;
    }
    *link__end(l, s->slot) = NULL;
    if (has_answered_all(conn_of(s)))
        link__signal(l, s->slot, FRAME_REFUSE, l->worker->stage == WORKER_RUNS);
    else
        link__signal(l, s->slot, FRAME_CLOSE, 0);
    s->backend_next = l->closed;
    l->closed = s;
    link__wake(l);
}

static void stream_ignore(struct io *io, struct io_stream *s)
{
    (void)io, (void)s;
}

/* A window starts small, and grows as the connection takes its input. What was granted arrives even if its
 * request must wait, so all channels together get a quarter of the free memory. */
static int64_t next_window(struct io_stream *s)
{
    if (!account_has_spare(conn_of(s)->unread.tenant)) return LEAST_INPUT_BYTES;
    uint64_t most = min_u64(headroom_gap() / 4 / all_streams, MUX_CREDIT_BYTES);
    return (int64_t)max_u64(min_u64(s->backend[WINDOW] + s->backend[HEARD], most),
                            LEAST_INPUT_BYTES);
}

static void give_credit(struct io *io, struct io_stream *s)
{
    int64_t was = (int64_t)s->backend[WINDOW], left = was - (int64_t)s->backend[HEARD];
    if (was == 0 || left > was / 2 || (conn_of(s)->flags & (CONN_RECV_PAUSED | CONN_CLOSING)))
        return;
    int64_t window = max_i64(next_window(s), left);
    for (int64_t more = window - left; more > 0; more -= MUX_CREDIT_BYTES)
        link__signal(container_of(io, struct mux_link, io), s->slot, FRAME_CREDIT,
                     min_u64((uint64_t)more, MUX_CREDIT_BYTES));
    s->backend[WINDOW] = (uint64_t)window;
    s->backend[HEARD] = 0;
}

const struct io_ops carried__ops = {.stream_send = stream_send,
                                    .stream_close = stream_close,
                                    .stream_pause = stream_ignore,
                                    .stream_resume = give_credit};

/* True if the link has too much unsent output. At shutdown any unsent output is too much, because a
 * connection closes after its last send, which must have left the node by then. */
static bool is_congested(const struct mux_link *l)
{
    return link__unsent_bytes(l) > (l->worker->stage == WORKER_RUNS ? CONGESTED_BYTES : 0);
}

static bool takes_piece(const struct mux_link *l)
{
    return link__unsent_bytes(l) < 2 * (size_t)PIECE_BYTES;
}

void carried__finish(struct mux_link *l)
{
    for (struct io_stream **at = &l->sending, *s; (s = *at) != NULL && !is_congested(l);) {
        if (s->send_left > 0 && takes_piece(l)) send_piece(l, s);
        if (s->send_left > 0 && s->backend[CREDIT] > 0) {
            at = (void *)&s->backend_next;
            continue;
        }
        *at = s->backend_next;
        s->state = s->send_left > 0 ? STREAM_LACKS_CREDIT : STREAM_IDLE;
        if (s->send_left == 0) s->events->on_sent(s, 0);
    }
    for (struct io_stream *s; (s = l->closed) != NULL; l->streams--) {
        l->closed = s->backend_next;
        all_streams--;
        s->events->on_gone(s);
    }
}

bool carried__is_due(const struct mux_link *l)
{
    if (l->sending == NULL || is_congested(l)) return false;
    for (struct io_stream *s = l->sending; s != NULL; s = s->backend_next) {
        const struct conn *c = conn_of(s);
        if (s->send_left > 0 ? takes_piece(l)
                             : conn_output_bytes(c) > c->sending.len || c->waits != 0 ||
                                   c->returned_count > 0 || (c->flags & CONN_CLOSE_AFTER_REPLY))
            return true;
    }
    return false;
}

void carried__hear(struct conn *c, struct bytes data)
{
    if (unlikely(c->in_bytes == 0)) mux_hooks.gets_first_input(c, data);
    mux_hooks.gets_input(c);
    c->stream.events->on_data(&c->stream, data.data, data.len);
    c->stream.backend[HEARD] += data.len;
    give_credit(c->io, &c->stream);
}

uint32_t mux_origin_of(const struct conn *c)
{
    assert(c->io->ops == &carried__ops);
    const struct topo_id id = container_of(c->io, struct mux_link, io)->node;
    return (uint32_t)hash_bytes(bytes_view(&id, sizeof id));
}

static void open_channel(struct mux_link *l, uint32_t channel, uint32_t credit)
{
    if (l->worker->stage != WORKER_RUNS) {
        link__signal(l, channel, FRAME_REFUSE, 0);
        return;
    }
    struct conn *c = conn__open_carried(l->worker, &l->io, l->address);
    c->stream.slot = channel;
    c->stream.backend[CREDIT] = credit > 0 ? credit : NO_LIMIT;
    c->stream.backend[WINDOW] = credit > 0 ? LEAST_INPUT_BYTES : 0;
    *link__end(l, channel) = c;
    if (l->is_held) conn_wait(c, WAIT_LINK);
    l->streams++;
    all_streams++;
    mux_hooks.opened(c);
}

bool carried__take_signal(struct mux_link *l, uint32_t channel, enum frame_type type,
                          uint32_t credit)
{
    struct conn *c = *link__end(l, channel);
    if (type == FRAME_OPEN ? c != NULL : type == FRAME_REFUSE || type > FRAME_CREDIT) return false;
    if (type == FRAME_OPEN) open_channel(l, channel, credit);
    if (c == NULL || (c->flags & CONN_CLOSING)) return true;
    /* Its client may have been told long ago that the request was lost. */
    if (type == FRAME_CLOSE && l->is_held) {
        conn_close_now(c);
        return true;
    }
    if (type == FRAME_CREDIT || type == FRAME_CLOSE) {
        c->stream.backend[CREDIT] += credit;
        if (c->flags & CONN_SENDING) c->active_ms = reactor_now_ms(&l->worker->shard.reactor);
        if (c->stream.state == STREAM_LACKS_CREDIT) enlist(l, &c->stream);
        if (type == FRAME_CREDIT) return true;
        c->stream.send_left = 0;
        c->flags |= CONN_GONE;
        conn__hear_end(c);
        return true;
    }
    mux_hooks.unblock(c, type == FRAME_UNBLOCK_ERROR);
    return true;
}
