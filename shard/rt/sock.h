/* shard/rt/sock.h: raw socket helpers, used before a socket becomes an io_stream: binding,
 * listening, options and names. They do not block unless noted. */
#ifndef MOON_RT_SOCK_H
#define MOON_RT_SOCK_H

#include "shard/base/attr.h"
#include "shard/base/rc.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define SOCK_GROUP_SAME UINT32_MAX

/* Returns a socket that listens on a numeric or named address ("*" is any IPv4, "::*" any IPv6), or
 * -errno. */
int sock_listen_tcp(const char *address, uint16_t port, int backlog);
/* Like sock_listen_tcp(), but blocks for up to wait_ms while the port is in use, so it is only for
 * startup. A killed process may keep its port for a while, because the kernel tears down its
 * io_uring only after the process is reaped. */
int sock_listen_tcp_wait(const char *address, uint16_t port, int backlog, uint32_t wait_ms);
/* Listens on a Unix socket, replacing a stale socket file. Mode 0 and SOCK_GROUP_SAME keep the
 * defaults for new files. */
int sock_listen_unix(const char *path, uint32_t mode, uint32_t group, int backlog);
/* Starts connecting to a numeric address, and returns the socket or -errno. For host names use
 * link_connect(). */
int sock_connect_tcp(const char *ip, uint16_t port);
/* Call it once a connecting socket is writable. Returns 0 if it is connected, or an errno. */
int sock_connect_error(int fd);
/* Lists the numeric addresses of a name, and blocks on DNS. If the name has any of the preferred family, only those are listed, so
 * that each host appears once. */
enum sock_family { SOCK_BOTH, SOCK_IPV4, SOCK_IPV6 };
void sock_resolve(const char *name, enum sock_family preferred,
                  void (*each)(void *ctx, const char *ip), void *ctx);
/* Creates two connected, non-blocking sockets. Returns 0 or -errno. */
int sock_pair(int ends_out[2]);
/* True if the peer has reset the connection, or closed it in both directions. Input may be left unread. */
bool sock_is_broken(int fd);
void sock_set_nodelay(int fd);
/* Makes sends wait while the kernel has about this many bytes that the peer has no room for. */
void sock_limit_unsent(int fd, uint32_t bytes);
/* 0 seconds turns keepalive off. The probe interval and count are the same as in Redis. */
void sock_set_keepalive(int fd, uint32_t seconds);
/* Formats the peer's address: "127.0.0.1:6379", "[::1]:6379", or "/path:0" for Unix. The result is
 * always NUL-terminated. */
void sock_peer_name(int fd, char *out, size_t cap);
void sock_local_name(int fd, char *out, size_t cap);
/* Shuts down the sending side. The peer sees EOF after the data written so far, and the socket can
 * still be read. */
void sock_end_output(int fd);
/* Shuts down both directions. Any thread that is blocked reading or writing the socket sees it
 * closed. */
void sock_end_both(int fd);
/* Returns the number of written bytes that the peer's machine has not acknowledged, or 0 if that is
 * unknown. */
size_t sock_unreceived_bytes(int fd);
/* Returns how long ago a TCP socket last transmitted data, or -1 for any other socket. */
int64_t sock_silent_ms(int fd);
/* Accepts without blocking. Returns -1 if no connection is waiting. */
int sock_take_connection(int listening_fd);
/* Three non-blocking calls. sock_peek() copies received bytes without consuming them, and returns
 * their number or -errno. sock_take() consumes `len` bytes that were peeked. sock_try_send() sends
 * as much as fits. */
int64_t sock_peek(int fd, void *into, size_t len);
void sock_take(int fd, void *into, size_t len);
int64_t sock_try_send(int fd, const void *data, size_t len); /* Returns the result of send(). */
bool sock_peer_is_loopback(int fd);                          /* Unix sockets count as loopback. */
uint16_t sock_local_port(int fd);

/* From where an address can be reached. */
enum sock_scope {
    SOCK_NO_ADDRESS, /* The text is not a numeric address, "*" or "::*". */
    SOCK_LOOPBACK,
    SOCK_PRIVATE, /* RFC 1918, RFC 6598, link-local and unique local addresses */
    SOCK_PUBLIC,
    SOCK_ANY, /* a listener on every address of this machine */
};
enum sock_scope sock_scope_of(const char *address);

#endif
