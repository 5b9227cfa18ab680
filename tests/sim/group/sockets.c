/* tests/sim/group/sockets.c: see sockets.h. */
#include "tests/sim/group/sockets.h"

#include "shard/base/assert.h"
#include "tests/sim/group/world.h"

#define WINDOW_BYTES 4096u /* A send does not complete while more than this is in flight. */
#define RETRANSMIT_MS 200u

static bool reaches(const struct world_node *from, const struct world_node *to)
{
    uint64_t now_ms = from->world->now_ms;
    return now_ms >= from->cut_ms[to->index] && now_ms >= to->stream_cut_ms;
}

int sockets_connect(struct world_node *from, struct world_node *to)
{
    struct world *w = from->world;
    if (to->group == NULL || w->now_ms < to->paused_ms || w->now_ms < to->ctl_paused_ms ||
        !reaches(from, to) || !reaches(to, from))
        return -1;
    for (uint32_t fd = 0; fd < COUNT_OF(w->sockets); fd += 2) {
        struct sim_socket *pair = &w->sockets[fd];
        if (pair->node != NULL) continue;
        pair[0] = (struct sim_socket){.node = from, .peer = &pair[1]};
        pair[1] = (struct sim_socket){.node = to, .peer = &pair[0]};
        return (int)fd;
    }
    return -1;
}

void sockets_break(struct world_node *n, uint64_t known_ms)
{
    struct world *w = n->world;
    for (struct sim_socket *s = w->sockets; s < w->sockets + COUNT_OF(w->sockets); s++) {
        if (s->node != n || s->shut) continue;
        s->shut = true;
        s->peer->incoming.len = world_draw(w, (uint32_t)s->peer->incoming.len + 1);
        s->peer->due_ms = known_ms;
    }
}

/* ---- Stream calls */

static struct sim_socket *socket_of(struct io *io, const struct io_stream *stream)
{
    return &container_of(io, struct socket_io, io)->node->world->sockets[stream->fd];
}

static enum rc stream_open(struct io *io, struct io_stream *stream, int fd)
{
    struct socket_io *owner = container_of(io, struct socket_io, io);
    stream->fd = fd;
    struct sim_socket *s = socket_of(io, stream);
    s->stream = stream;
    s->next = owner->sockets;
    owner->sockets = s;
    return RC_OK;
}

static uint32_t draw_delay(const struct sim_socket *from)
{
    struct world *w = from->node->world;
    if (w->now_ms < from->node->slow_ms[from->peer->node->index]) return world_draw(w, 2000);
    return w->faulty && world_draw(w, 200) < w->loss_percent ? RETRANSMIT_MS : 0;
}

static void stream_send(struct io *io, struct io_stream *stream, const uint8_t *data, size_t len)
{
    struct sim_socket *s = socket_of(io, stream);
    assert(!s->sending && !s->closing);
    s->sending = true;
    if (s->shut || s->peer->closed) return;
    if (s->peer->incoming.len == 0) s->peer->due_ms = s->node->world->now_ms + draw_delay(s);
    buf_add(&s->peer->incoming, data, len);
}

static void stream_pause(struct io *io, struct io_stream *stream)
{
    socket_of(io, stream)->paused = true;
}

static void stream_resume(struct io *io, struct io_stream *stream)
{
    socket_of(io, stream)->paused = false;
}

static void stream_close(struct io *io, struct io_stream *stream)
{
    struct sim_socket *s = socket_of(io, stream);
    s->closing = s->shut = true;
}

/* ---- events */

static bool is_sent(const struct sim_socket *s)
{
    return s->sending && (s->shut || s->peer->incoming.len <= WINDOW_BYTES);
}

static bool is_readable(const struct sim_socket *s)
{
    return (s->incoming.len > 0 || s->peer->shut) && !s->paused && !s->end_reported &&
           s->node->world->now_ms >= s->due_ms && reaches(s->peer->node, s->node);
}

bool sockets_have_events(const struct socket_io *io)
{
    for (const struct sim_socket *s = io->sockets; s != NULL; s = s->next)
        if (s->closing || is_sent(s) || is_readable(s)) return true;
    return false;
}

static void receive(struct sim_socket *s)
{
    struct world *w = s->node->world;
    uint32_t len = (uint32_t)s->incoming.len;
    if (len == 0) {
        s->end_reported = true;
        s->stream->events->on_close(s->stream, 0);
        return;
    }
    if (world_draw(w, len > 100 ? 2 : 16) == 0) {
        len = 1 + world_draw(w, len);
        s->due_ms = w->now_ms + draw_delay(s->peer);
    }
    s->stream->events->on_data(s->stream, s->incoming.data, len);
    buf_consume(&s->incoming, len);
}

static void release(struct sim_socket *s)
{
    s->stream->events->on_gone(s->stream);
    buf_free(&s->incoming);
    s->closed = true;
    if (s->peer->closed) s->node = s->peer->node = NULL;
}

static uint32_t turn(struct io *io, int64_t timeout_us)
{
    (void)timeout_us;
    for (struct sim_socket **at = &container_of(io, struct socket_io, io)->sockets; *at != NULL;) {
        struct sim_socket *s = *at;
        if (!s->closing && is_sent(s)) {
            s->sending = false;
            s->stream->events->on_sent(s->stream, 0);
        }
        if (s->closing) {
            *at = s->next;
            release(s);
            continue;
        }
        if (is_readable(s)) receive(s);
        at = &s->next;
    }
    return 0;
}

void sockets_init(struct socket_io *io, struct world_node *n)
{
    static const struct io_ops ops = {.kind = IO_SIM,
                                      .turn = turn,
                                      .stream_open = stream_open,
                                      .stream_send = stream_send,
                                      .stream_pause = stream_pause,
                                      .stream_resume = stream_resume,
                                      .stream_close = stream_close};
    *io = (struct socket_io){.io.ops = &ops, .node = n};
}
