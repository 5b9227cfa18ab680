/* tests/simulator/sockets.c: libc's calls for TCP over IPv4. wire.c carries the packets. */
#include "tests/simulator/library.h"

#include <linux/sockios.h>
#include <linux/tcp.h>
#include <sys/ioctl.h>

#define SOCKET_TYPE_MASK 0xf
#define EPHEMERAL_FIRST 32768
#define EPHEMERAL_COUNT 28000
/* What the sender's own buffer adds to a small one of the receiver. */
#define SEND_BUFFER_BYTES (64u << 10)
#define STATE_ESTABLISHED 1
#define STATE_CLOSE_WAIT 8
#define ADDRESS(argument) ((struct sockaddr_in *)(argument).__sockaddr__)

API int socket(int family, int type, int protocol)
{
    attach();
    if (family == AF_INET6) return result(-EAFNOSUPPORT);
    long fd = KERNEL(socket, family, type, protocol);
    if (family != AF_INET || (type & SOCKET_TYPE_MASK) != SOCK_STREAM) return install(fd, NULL);
    return install(fd, object_new(SOCKET, me->process->host));
}

/* Returns how many bytes the other end still takes. */
static uint64_t room_of(const struct connection *c)
{
    if (c->peer == NULL) return RING_BYTES;
    const struct connection *to = &c->peer->tcp;
    return to->capacity - MIN(to->capacity, to->sent - to->taken);
}

uint32_t socket_readiness(const struct connection *c)
{
    uint32_t failed = c->error != 0 ? POLLERR | POLLIN : 0;
    if (c->is_connecting) return 0;
    if (!c->is_connected) return POLLOUT | POLLHUP | failed;
    if (c->is_reset) return POLLIN | POLLOUT | POLLHUP | POLLRDHUP | failed;
    return (c->arrived > c->taken ? POLLIN : 0) | (c->has_fin ? POLLIN | POLLRDHUP : 0) |
           (room_of(c) > 0 || c->has_sent_fin ? POLLOUT : 0) |
           (c->has_fin && c->has_sent_fin ? POLLHUP : 0);
}

static int take_error(struct connection *c)
{
    int error = c->error;
    c->error = 0;
    return error;
}

/* ---- Making and ending connections */

static void give_port(struct connection *c)
{
    if (c->here.sin_port == 0)
        c->here.sin_port = htons(EPHEMERAL_FIRST + W->ports_used++ % EPHEMERAL_COUNT);
}

static int tell_address(struct sockaddr_in address, void *out, socklen_t *size)
{
    if (out == NULL) return 0;
    address.sin_family = AF_INET;
    memcpy(out, &address, MIN(*size, sizeof address));
    *size = sizeof address;
    return 0;
}

static bool is_taken(const struct sockaddr_in *a, int host)
{
    EACH_OBJECT (o) {
        const struct sockaddr_in *b = &o->tcp.here;
        if (o->kind == LISTENER && o->host == host && a->sin_port == b->sin_port &&
            (a->sin_addr.s_addr == b->sin_addr.s_addr || a->sin_addr.s_addr == INADDR_ANY ||
             b->sin_addr.s_addr == INADDR_ANY))
            return true;
    }
    return false;
}

API int bind(int fd, __CONST_SOCKADDR_ARG address, socklen_t size)
{
    struct object *o = object_of(fd);
    if (o == NULL) return result(KERNEL(bind, fd, ADDRESS(address), size));
    if (host_of(ADDRESS(address)->sin_addr, o->host) != o->host) return result(-EADDRNOTAVAIL);
    if (is_taken(ADDRESS(address), o->host)) return result(-EADDRINUSE);
    o->tcp.here = *ADDRESS(address);
    give_port(&o->tcp);
    return 0;
}

API int listen(int fd, int backlog)
{
    struct object *o = object_of(fd);
    if (o == NULL) return result(KERNEL(listen, fd, backlog));
    o->kind = LISTENER;
    return 0;
}

API int connect(int fd, __CONST_SOCKADDR_ARG address, socklen_t size)
{
    struct object *o = object_of(fd);
    if (o == NULL) {
        wake_kernel();
        return result(KERNEL(connect, fd, ADDRESS(address), size));
    }
    struct connection *c = &o->tcp;
    if (c->is_connected || c->is_connecting) return result(c->is_connected ? -EISCONN : -EALREADY);
    int host = host_of(ADDRESS(address)->sin_addr, o->host);
    if (host < 0) return result(-ENETUNREACH);
    c->there = *ADDRESS(address);
    c->peer_host = host;
    c->is_connecting = true;
    c->is_instant = me->process->pid == DRIVER_PID;
    c->last_sent = W->now;
    bool is_loopback = ntohl(c->there.sin_addr.s_addr) >> 24 == IN_LOOPBACKNET;
    if (c->here.sin_addr.s_addr == INADDR_ANY)
        c->here.sin_addr =
            is_loopback ? (struct in_addr){htonl(INADDR_LOOPBACK)} : address_of(o->host);
    give_port(c);
    transmit(SYN, o);
    return result(await_fd(fd, POLLOUT, 0) != 0 ? -EINPROGRESS : -take_error(c));
}

API int accept4(int fd, __SOCKADDR_ARG address, socklen_t *size, int flags)
{
    struct object *listener = object_of(fd);
    int error = await_fd(fd, POLLIN, 0);
    if (error != 0) return result(error);
    if (listener == NULL) return result(KERNEL(accept4, fd, ADDRESS(address), size, flags));
    if (listener->kind != LISTENER) return result(-EINVAL);
    long accepted = KERNEL(socket, AF_INET, SOCK_STREAM | flags, 0);
    if (accepted < 0) return result(accepted);
    struct object *o = listener->backlog;
    listener->backlog = o->backlog;
    o->backlog = NULL;
    tell_address(o->tcp.there, ADDRESS(address), size);
    return install(accepted, o);
}

API int accept(int fd, __SOCKADDR_ARG address, socklen_t *size)
{
    return accept4(fd, address, size, 0);
}

API int shutdown(int fd, int how)
{
    struct object *o = object_of(fd);
    if (o == NULL) {
        wake_kernel();
        return result(KERNEL(shutdown, fd, how));
    }
    struct connection *c = &o->tcp;
    o->kind = SOCKET; /* A listener stops listening. */
    if (how != SHUT_RD && !c->has_sent_fin && c->peer != NULL) transmit(FIN, c->peer);
    c->has_sent_fin |= how != SHUT_RD;
    c->has_fin |= how != SHUT_WR;
    object_notify(o);
    return 0;
}

/* ---- Names and options */

API int getsockname(int fd, __SOCKADDR_ARG address, socklen_t *size)
{
    struct object *o = object_of(fd);
    if (o == NULL) return result(KERNEL(getsockname, fd, ADDRESS(address), size));
    return tell_address(o->tcp.here, ADDRESS(address), size);
}

API int getpeername(int fd, __SOCKADDR_ARG address, socklen_t *size)
{
    struct object *o = object_of(fd);
    if (o == NULL) return result(KERNEL(getpeername, fd, ADDRESS(address), size));
    if (!o->tcp.is_connected || o->tcp.is_reset) return result(-ENOTCONN);
    return tell_address(o->tcp.there, ADDRESS(address), size);
}

API int setsockopt(int fd, int level, int name, const void *value, socklen_t size)
{
    struct object *o = object_of(fd);
    long error = KERNEL(setsockopt, fd, level, name, value, size);
    if (o == NULL || error != 0) return result(error);
    int number = *(const int *)value;
    if (level == IPPROTO_TCP && name == TCP_KEEPIDLE) keep_alive(o, number * SECOND);
    if (level != SOL_SOCKET) return 0;
    if (name == SO_KEEPALIVE && number == 0) o->tcp.keepalive = 0;
    if (name == SO_RCVBUF) o->tcp.capacity = MIN(RING_BYTES, 2ull * number + SEND_BUFFER_BYTES);
    if (name == SO_LINGER)
        o->tcp.resets_on_close = number != 0 && ((const struct linger *)value)->l_linger == 0;
    return 0;
}

API int getsockopt(int fd, int level, int name, void *value, socklen_t *size)
{
    struct object *o = object_of(fd);
    if (o != NULL && level == SOL_SOCKET && name == SO_ERROR) {
        *(int *)value = take_error(&o->tcp);
    } else if (o != NULL && level == IPPROTO_TCP && name == TCP_INFO) {
        struct tcp_info info = {.tcpi_state = o->tcp.has_fin ? STATE_CLOSE_WAIT : STATE_ESTABLISHED,
                                .tcpi_last_data_sent = (W->now - o->tcp.last_sent) / MS,
                                .tcpi_data_segs_out = o->tcp.packets_sent};
        *size = MIN(*size, sizeof info);
        memcpy(value, &info, *size);
    } else {
        return result(KERNEL(getsockopt, fd, level, name, value, size));
    }
    return 0;
}

static int control_device(int fd, unsigned long request, int *value)
{
    struct object *o = object_of(fd);
    if (o == NULL || (request != FIONREAD && request != SIOCOUTQ))
        return result(KERNEL(ioctl, fd, request, value));
    const struct object *peer = o->tcp.peer;
    if (request == FIONREAD)
        *value = o->tcp.arrived - o->tcp.taken;
    else
        *value = peer != NULL ? peer->tcp.sent - peer->tcp.arrived : 0;
    return 0;
}
EXPORT_AS(ioctl, control_device);

/* ---- Sending and receiving */

/* Returns the place of a position in the socket's ring, and limits a length to the ring's end. */
static char *ring_at(const struct object *o, uint64_t position, size_t *length)
{
    size_t offset = (position - o->tcp.ring_start) % RING_BYTES;
    *length = MIN(*length, RING_BYTES - offset);
    return W->rings[o - W->objects] + offset;
}

/* Returns the number of bytes that a ready socket has taken, or -errno. */
static long send_some(struct object *o, const char *bytes, size_t length)
{
    struct connection *c = &o->tcp;
    if (c->error != 0) return -take_error(c);
    if (c->has_sent_fin || c->is_reset || !c->is_connected) return -EPIPE;
    if (c->peer == NULL) {
        transmit(RESET, o);
        return length;
    }
    struct connection *to = &c->peer->tcp;
    if (to->sent == to->taken) to->ring_start = to->sent; /* Most of the ring is never touched. */
    length = MIN(length, room_of(c));
    char *place = ring_at(c->peer, to->sent, &length);
    memcpy(place, bytes, length);
    note("send", c->peer - W->objects, bytes, length);
    to->sent += length;
    to->was_full = room_of(c) == 0;
    c->last_sent = W->now;
    c->packets_sent++;
    transmit(DATA, c->peer);
    return length;
}

API ssize_t send(int fd, const void *bytes, size_t length, int flags)
{
    size_t done = 0;
    step();
    while (done < length) {
        const char *rest = (const char *)bytes + done;
        long count = await_fd(fd, POLLOUT, flags);
        if (count == 0 && object_of(fd) != NULL) {
            count = send_some(object_of(fd), rest, length - done);
        } else if (count == 0) {
            count = KERNEL(sendto, fd, rest, length - done, flags | MSG_DONTWAIT);
            wake_kernel();
        }
        if (count < 0) return done > 0 ? (ssize_t)done : result(count);
        done += count;
    }
    return done;
}

static long receive_some(struct object *o, char *bytes, size_t length, bool only_peeks)
{
    struct connection *c = &o->tcp;
    if (c->arrived == c->taken && c->error != 0 && c->error != EPIPE) return -take_error(c);
    if (!c->is_connected) return -ENOTCONN;
    length = MIN(length, c->arrived - c->taken);
    for (size_t done = 0, part; done < length; done += part) {
        part = length - done;
        const char *place = ring_at(o, c->taken + done, &part);
        memcpy(bytes + done, place, part);
    }
    if (only_peeks) return length;
    c->taken += length;
    if (c->was_full && c->peer != NULL) object_notify(c->peer);
    c->was_full = false;
    return length;
}

API ssize_t recv(int fd, void *bytes, size_t length, int flags)
{
    size_t done = 0;
    step();
    for (;;) {
        char *rest = (char *)bytes + done;
        long count = await_fd(fd, POLLIN, flags);
        if (count == 0 && object_of(fd) != NULL) {
            count = receive_some(object_of(fd), rest, length - done, flags & MSG_PEEK);
        } else if (count == 0) {
            count = KERNEL(recvfrom, fd, rest, length - done, flags | MSG_DONTWAIT);
            wake_kernel();
        }
        if (count <= 0) return done > 0 ? (ssize_t)done : result(count);
        done += count;
        if (done == length || !(flags & MSG_WAITALL)) return done;
    }
}

API ssize_t __recv_chk(int fd, void *bytes, size_t length, size_t size, int flags)
{
    return recv(fd, bytes, length, flags);
}
