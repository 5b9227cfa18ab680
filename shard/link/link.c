#include "shard/link/link.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <unistd.h>

#include "shard/base/clock.h"
#include "shard/base/num.h"
#include "shard/resp/reply.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define LOOK_MS 100 /* While waiting, the interruption flags are checked at this interval. */
#define ATTEMPTS_MAX 32u
#define READ_BYTES (256u << 10)
#define PARSED_BYTES_PER_MS (64u << 10)

const atomic_bool *link_stopping;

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
    l->used = 0;
    buf_free(&l->in);
    buf_free(&l->out);
    buf_free(&l->sealed);
    tls_free(l->tls);
    l->tls = NULL;
    arena_free(&l->values);
}

static bool fail(struct link *l, enum link_failure failure, const char *why)
{
    l->failure = failure;
    l->error = why;
    return false;
}

static bool goes_on(struct link *l)
{
    if (link_stopping != NULL && atomic_load(link_stopping))
        return fail(l, LINK_INTERRUPTED, "this node stops");
    return l->interrupted == NULL || !atomic_load(l->interrupted) ||
           fail(l, LINK_INTERRUPTED, "closed on request");
}

static int look_ms(const struct link *l)
{
    return l->idle_ms_max > 0 && l->idle_ms_max < LOOK_MS ? (int)l->idle_ms_max : LOOK_MS;
}

/* Waits until the socket is ready. A socket error counts as ready, and the next call reports it. */
static bool wait_for(struct link *l, short events)
{
    struct pollfd p = {.fd = l->fd, .events = events};
    uint64_t end_ns = clock_mono_ns(&clock_real) + (uint64_t)l->idle_ms_max * 1000000;
    bool limited = l->idle_ms_max > 0;
    while (goes_on(l)) {
        int n = poll(&p, 1, look_ms(l));
        if (n > 0) return true;
        if (n < 0 && errno != EINTR) return fail(l, LINK_CLOSED, strerror(errno));
        /* Look once more, because the process may have been stopped since the last look. */
        if (limited && clock_mono_ns(&clock_real) >= end_ns)
            return poll(&p, 1, 0) > 0 || fail(l, LINK_TIMEOUT, "no answer in time");
    }
    return false;
}

/* ---- Connecting. The addresses of a name are tried in order. The next attempt begins when one fails or has taken LOOK_MS, so an
 * address that swallows packets costs little, and the first connection wins. */

struct attempts {
    char ips[ATTEMPTS_MAX][64];
    struct pollfd sockets[ATTEMPTS_MAX]; /* The descriptor is negative once an attempt is over. */
    uint32_t count, begun, failed;
    int error; /* The error of the last failure. */
};

static void add_address(void *attempts, const char *ip)
{
    struct attempts *a = attempts;
    if (a->count < ATTEMPTS_MAX) (void)snprintf(a->ips[a->count++], sizeof *a->ips, "%s", ip);
}

static void begin_attempt(struct attempts *a, uint16_t port)
{
    for (int fd = -1; fd < 0 && a->begun < a->count; a->begun++) {
        fd = sock_connect_tcp(a->ips[a->begun], port);
        a->sockets[a->begun] = (struct pollfd){.fd = fd, .events = POLLOUT};
        if (fd >= 0) continue;
        a->error = -fd;
        a->failed++;
    }
}

/* Returns a connected socket, or -1 if there is none yet. */
static int await_attempts(struct attempts *a, int wait_ms)
{
    if (a->failed == a->begun || poll(a->sockets, a->begun, wait_ms) <= 0) return -1;
    for (struct pollfd *p = a->sockets; p < a->sockets + a->begun; p++) {
        int fd = p->fd;
        if (p->revents == 0) continue;
        p->fd = -1;
        a->error = sock_connect_error(fd);
        if (a->error == 0) return fd;
        (void)close(fd);
        a->failed++;
    }
    return -1;
}

static bool may_try_on(struct link *l, const struct attempts *a, uint64_t end_ns)
{
    if (a->count == 0) return fail(l, LINK_CLOSED, "the name has no address");
    if (a->failed == a->count)
        return fail(l, a->error == ECONNREFUSED ? LINK_REFUSED : LINK_CLOSED, strerror(a->error));
    if (l->idle_ms_max > 0 && a->begun > 0 && clock_mono_ns(&clock_real) >= end_ns)
        return fail(l, LINK_TIMEOUT, "no answer in time");
    return goes_on(l);
}

bool link_connect(struct link *l, const char *host, uint16_t port)
{
    struct attempts a = {.count = 0};
    sock_resolve(host, SOCK_BOTH, add_address, &a);
    uint64_t end_ns = clock_mono_ns(&clock_real) + (uint64_t)l->idle_ms_max * 1000000;
    for (l->fd = -1; l->fd < 0 && may_try_on(l, &a, end_ns);) {
        begin_attempt(&a, port);
        l->fd = await_attempts(&a, look_ms(l));
    }
    for (uint32_t i = 0; i < a.begun; i++)
        if (a.sockets[i].fd >= 0) (void)close(a.sockets[i].fd);
    if (l->fd >= 0) sock_set_nodelay(l->fd);
    return l->fd >= 0;
}

/* ---- Commands and replies */

void link_add(struct link *l, const struct bytes *argv, uint32_t argc)
{
    resp_write_command(&l->out, argv, argc);
}

bool link_send(struct link *l)
{
    const struct buf *wire = l->tls != NULL ? &l->sealed : &l->out;
    l->sealed.len = 0;
    if (l->tls != NULL && tls_send(l->tls, buf_bytes(&l->out), &l->sealed, &l->error) != RC_OK)
        return fail(l, LINK_TLS, l->error);
    for (size_t sent = 0; sent < wire->len;) {
        ssize_t n = sock_try_send(l->fd, wire->data + sent, wire->len - sent);
        if (n > 0)
            sent += (size_t)n;
        else if (n < 0 && errno != EAGAIN && errno != EINTR)
            return fail(l, LINK_CLOSED, strerror(errno));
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
    if (!buf_try_room(wire, READ_BYTES)) return fail(l, LINK_CLOSED, "out of memory");
    ssize_t n = read(l->fd, wire->data + wire->len, READ_BYTES);
    if (n < 0) return errno == EAGAIN || errno == EINTR || fail(l, LINK_CLOSED, strerror(errno));
    wire->len += (size_t)n;
    const char *why = "it has closed the connection";
    if (n == 0 || l->tls == NULL) return n > 0 || fail(l, LINK_CLOSED, why);
    size_t before = l->in.len;
    enum rc rc = tls_receive(l->tls, buf_bytes(wire), take_plain, &l->in, &why);
    if (rc == RC_CLOSED) return l->in.len > before || fail(l, LINK_CLOSED, why);
    return rc == RC_OK || fail(l, LINK_TLS, why);
}

bool link_secure(struct link *l, struct tls_context *context, const char *name)
{
    l->tls = tls_new(context, false);
    if (l->tls == NULL || (name != NULL && !tls_expect_name(l->tls, name)))
        return fail(l, LINK_TLS, "out of memory");
    while (link_send(l)) {
        if (tls_ready(l->tls)) return true;
        if (!wait_for(l, POLLIN) || !link_receive(l, 0)) break;
    }
    return false;
}

/* Reads more of an incomplete reply. The parser restarts from the beginning each time, so keep
 * reading until the data has doubled or the sender pauses. That keeps the total work linear. */
static bool receive_more(struct link *l)
{
    struct pollfd more = {.fd = l->fd, .events = POLLIN | POLLRDHUP};
    buf_consume(&l->in, l->used);
    l->used = 0;
    size_t before = l->in.len;
    do {
        if (!wait_for(l, POLLIN) || !link_receive(l, 0)) return false;
    } while (l->in.len < 2 * before && poll(&more, 1, (int)(before / PARSED_BYTES_PER_MS)) > 0 &&
             more.revents == POLLIN);
    return true;
}

bool link_read_bytes(struct link *l, struct bytes *out)
{
    int64_t len;
    while ((len = l->used < l->in.len ? resp_value_skip(l->in.data + l->used, l->in.len - l->used)
                                      : 0) == 0)
        if (!receive_more(l)) return false;
    if (len < 0) return fail(l, LINK_NOT_RESP, "its reply is not RESP");
    *out = bytes_view(l->in.data + l->used, (size_t)len);
    l->used += out->len;
    return true;
}

bool link_read(struct link *l, struct resp_value *out)
{
    struct bytes reply;
    arena_rewind(&l->values, l->empty);
    if (!link_read_bytes(l, &reply)) return false;
    return resp_value_parse(&l->values, reply.data, reply.len, out, &reply.len) > 0 ||
           fail(l, LINK_NOT_RESP, "its reply is not RESP");
}
