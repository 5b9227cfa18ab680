#include "node/migration/link.h"

#include <errno.h>
#include <poll.h>
#include <unistd.h>

#include "node/node.h"
#include "shard/base/clock.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define LOOK_MS 100 /* whether the node stops */
#define READ_BYTES (256u << 10)

void link_init(struct link *l, int64_t idle_ms_max)
{
    *l = (struct link){.fd = -1, .idle_ms_max = idle_ms_max};
    buf_init(&l->in, MEM_NODE);
    buf_init(&l->out, MEM_NODE);
    buf_init(&l->sealed, MEM_NODE);
    arena_init(&l->values);
    l->empty = arena_mark(&l->values);
}

void link_close(struct link *l)
{
    if (l->fd >= 0) (void)close(l->fd);
    l->fd = -1;
    buf_free(&l->in);
    buf_free(&l->out);
    buf_free(&l->sealed);
    tls_free(l->tls);
    l->tls = NULL;
    arena_free(&l->values);
}

static bool fail(struct link *l, const char *why)
{
    l->error = why;
    return false;
}

static bool goes_on(struct link *l)
{
    if (atomic_load(&node.stopping)) return fail(l, "this node stops");
    return l->interrupted == NULL || !atomic_load(l->interrupted) || fail(l, "closed on request");
}

/* An error of the link counts: the next call will tell of it. */
static bool wait_for(struct link *l, short events)
{
    struct pollfd p = {.fd = l->fd, .events = events};
    uint64_t end_ns = clock_mono_ns(&clock_real) + (uint64_t)l->idle_ms_max * 1000000;
    while (goes_on(l)) {
        int n = poll(&p, 1, l->idle_ms_max < LOOK_MS ? (int)l->idle_ms_max : LOOK_MS);
        if (n > 0) return true;
        if (n < 0 && errno != EINTR) return fail(l, strerror(errno));
        if (clock_mono_ns(&clock_real) >= end_ns) return fail(l, "no answer in time");
    }
    return false;
}

bool link_connect(struct link *l, const char *host, uint16_t port)
{
    l->fd = sock_connect_tcp(host, port);
    if (l->fd < 0) return fail(l, strerror(-l->fd));
    sock_set_nodelay(l->fd);
    return wait_for(l, POLLOUT);
}

void link_add(struct link *l, const struct bytes *argv, uint32_t argc)
{
    buf_addf(&l->out, "*%u\r\n", argc);
    for (uint32_t i = 0; i < argc; i++) {
        buf_addf(&l->out, "$%zu\r\n", argv[i].len);
        buf_add_bytes(&l->out, argv[i]);
        buf_add(&l->out, "\r\n", 2);
    }
}

bool link_send(struct link *l)
{
    const struct buf *wire = l->tls != NULL ? &l->sealed : &l->out;
    l->sealed.len = 0;
    if (l->tls != NULL && tls_send(l->tls, buf_bytes(&l->out), &l->sealed, &l->error) != RC_OK)
        return false;
    for (size_t sent = 0; sent < wire->len;) {
        ssize_t n = write(l->fd, wire->data + sent, wire->len - sent);
        if (n > 0)
            sent += (size_t)n;
        else if (n < 0 && errno != EAGAIN && errno != EINTR)
            return fail(l, strerror(errno));
        else if (!wait_for(l, POLLOUT))
            return false;
    }
    l->out.len = 0;
    return true;
}

static bool take_plain(void *in, struct bytes text)
{
    buf_add_bytes(in, text);
    return true;
}

bool link_receive(struct link *l, int wait_ms)
{
    struct buf *wire = l->tls != NULL ? &l->sealed : &l->in;
    if (!goes_on(l)) return false;
    if (poll(&(struct pollfd){.fd = l->fd, .events = POLLIN}, 1, wait_ms) <= 0) return true;
    l->sealed.len = 0;
    if (!buf_try_room(wire, READ_BYTES)) return fail(l, "out of memory");
    ssize_t n = read(l->fd, wire->data + wire->len, READ_BYTES);
    if (n < 0) return errno == EAGAIN || errno == EINTR || fail(l, strerror(errno));
    wire->len += (size_t)n;
    l->error = "it has closed the connection";
    if (n == 0 || l->tls == NULL) return n > 0;
    size_t before = l->in.len;
    enum rc rc = tls_receive(l->tls, buf_bytes(wire), take_plain, &l->in, &l->error);
    return rc == RC_OK || (rc == RC_CLOSED && l->in.len > before);
}

bool link_secure(struct link *l, struct tls_context *context)
{
    l->tls = tls_new(context, false);
    if (l->tls == NULL) return fail(l, "out of memory");
    while (link_send(l)) {
        if (tls_ready(l->tls)) return true;
        if (!wait_for(l, POLLIN) || !link_receive(l, 0)) break;
    }
    return false;
}

bool link_read(struct link *l, struct resp_value *out)
{
    arena_rewind(&l->values, l->empty);
    for (;;) {
        size_t used;
        int found =
            resp_value_parse(&l->values, l->in.data + l->used, l->in.len - l->used, out, &used);
        if (found > 0) l->used += used;
        if (found != 0) return found > 0;
        buf_consume(&l->in, l->used);
        l->used = 0;
        if (!wait_for(l, POLLIN) || !link_receive(l, 0)) return false;
    }
}
