/* node/data/replication/group/link.c: buffering, TLS and timeouts of one replication connection (see
 * link.h). It runs on the worker that owns the link. */
#include "node/data/replication/group/link.h"

#include <unistd.h>

#include "shard/rt/tls.h"

/* The limit on buffered input, far more than arrives between two event-loop iterations. */
#define IN_BYTES_MAX (64u << 20)
/* Time limit of one send. A replica that stops reading must not block checkpoints forever. */
#define SEND_MS_MAX 60000u

static struct flow_link *link_of(struct io_stream *s)
{
    return container_of(s, struct flow_link, stream);
}

static void notify(const struct flow_link *l)
{
    if (l->notify != NULL) l->notify(l->owner);
}

static bool on_plain(void *ctx, struct bytes text)
{
    struct flow_link *l = ctx;
    if (l->in.len > IN_BYTES_MAX && l->notify == NULL)
        l->broken = "the other end sends too much unrequested data";
    if (l->broken == NULL) buf_add_bytes(&l->in, text);
    return l->broken == NULL;
}

static void on_data(struct io_stream *s, const uint8_t *data, size_t len)
{
    struct flow_link *l = link_of(s);
    const char *why;
    /* flow_link_next() fills in the time, once the event loop has read the clock. */
    l->heard_ms = 0;
    if (l->broken != NULL || l->closing) return;
    notify(l);
    if (l->tls == NULL)
        (void)on_plain(l, bytes_view(data, len));
    else if (tls_receive(l->tls, bytes_view(data, len), on_plain, l, &why) != RC_OK)
        l->broken = "the TLS session failed";
}

static void on_close(struct io_stream *s, int32_t err)
{
    link_of(s)->broken = err == 0 ? "the other end closed the connection" : "the connection broke";
    notify(link_of(s));
}

static void on_sent(struct io_stream *s, int32_t err)
{
    struct flow_link *l = link_of(s);
    assert(flow_link_busy(l));
    l->wire.len = 0;
    if (err != 0) on_close(s, err);
    if (l->out.len > 0) notify(l);
    if (l->closing) flow_link_close(l);
}

static void on_gone(struct io_stream *s)
{
    struct flow_link *l = link_of(s);
    tls_free(l->tls);
    buf_free(&l->in);
    buf_free(&l->out);
    buf_free(&l->wire);
    mem_free(MEM_CLUSTER, l, sizeof *l);
}

struct flow_link *flow_link_open(struct reactor *r, const struct bus_bulk *bulk)
{
    static const struct io_stream_events events = {
        .on_data = on_data, .on_close = on_close, .on_sent = on_sent, .on_gone = on_gone};
    struct flow_link *l = mem_alloc(MEM_CLUSTER, sizeof *l);
    struct buf unsent = bulk->unsent;
    *l = (struct flow_link){.stream.events = &events, .reactor = r, .tls = bulk->tls};
    buf_init(&l->in, MEM_JOURNAL);
    buf_init(&l->out, MEM_JOURNAL);
    buf_init(&l->wire, MEM_JOURNAL);
    buf_add_bytes(&l->out, buf_bytes(&unsent));
    buf_free(&unsent);
    if (io_stream_open(r->io, &l->stream, bulk->fd) == RC_OK) return l;
    (void)close(bulk->fd);
    on_gone(&l->stream);
    return NULL;
}

void flow_link_close(struct flow_link *l)
{
    if (l != NULL) io_stream_close(l->reactor->io, &l->stream);
}

void flow_link_refuse(struct flow_link *l, const char *why)
{
    assert(!l->closing);
    if (!flow_link_busy(l)) {
        flow_link_put(l, FLOW_REFUSE, why, strlen(why));
        flow_link_flush(l);
        l->closing = flow_link_busy(l);
    }
    if (!l->closing) flow_link_close(l);
}

bool flow_link_next(struct flow_link *l, struct flow_message *out)
{
    assert(!l->closing && l->taken <= l->in.len);
    uint64_t now_ms = reactor_mono_ms(l->reactor);
    if (l->heard_ms == 0 || l->paused) l->heard_ms = now_ms;
    if (now_ms > l->heard_ms + FLOW_SILENCE_MS) l->broken = "the other end is silent";
    if (flow_link_busy(l) && now_ms > l->send_ms + SEND_MS_MAX)
        l->broken = "the other end has stopped reading";
    if (l->in.len == 0) return false;
    const char *why = NULL;
    struct bytes rest = bytes_view(l->in.data + l->taken, l->in.len - l->taken);
    enum rc rc = flow_message_take(&rest, out, &why);
    l->taken = l->in.len - rest.len;
    if (rc == RC_OK) return true;
    if (rc != RC_AGAIN) l->broken = why;
    if (l->taken > 0) buf_consume(&l->in, l->taken);
    l->taken = 0;
    return false;
}

void flow_link_pause(struct flow_link *l, bool paused)
{
    if (l->paused == paused || l->broken != NULL) return;
    l->paused = paused;
    (paused ? io_stream_pause : io_stream_resume)(l->reactor->io, &l->stream);
}

void flow_link_flush(struct flow_link *l)
{
    assert(!l->closing);
    const char *why;
    if (flow_link_busy(l) || l->out.len == 0) return;
    if (l->tls == NULL) {
        struct buf empty = l->wire;
        l->wire = l->out;
        l->out = empty;
    } else if (tls_send(l->tls, buf_bytes(&l->out), &l->wire, &why) != RC_OK) {
        l->broken = "the TLS session failed";
    }
    l->out.len = 0;
    l->send_ms = reactor_mono_ms(l->reactor);
    if (l->wire.len > 0) io_stream_send(l->reactor->io, &l->stream, l->wire.data, l->wire.len);
}
