/* shard/rt/sock.h: sockets before they are streams: bind, listen, options, names. Blocking-free. */
#ifndef MOON_RT_SOCK_H
#define MOON_RT_SOCK_H

#include "shard/base/attr.h"
#include "shard/base/rc.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define SOCK_GROUP_SAME UINT32_MAX

/* Listening socket on a numeric or named address ("*" any IPv4, "::*" any IPv6), or -errno. */
int sock_listen_tcp(const char *address, uint16_t port, int backlog);
/* The same, but waits up to wait_ms for a port in use, blocking: for starts only. A process that was killed
 * leaves its listener to the kernel, which ends an io_uring some time after the process is reaped. */
int sock_listen_tcp_wait(const char *address, uint16_t port, int backlog, uint32_t wait_ms);
/* Removes a stale socket file. mode 0, group SOCK_GROUP_SAME: as files get it. */
int sock_listen_unix(const char *path, uint32_t mode, uint32_t group, int backlog);
/* Begins to connect to a numeric address, and returns the socket or -errno. link_connect() takes names. */
int sock_connect_tcp(const char *ip, uint16_t port);
/* Once that socket is writable, returns 0 if it is connected, or an errno. */
int sock_connect_error(int fd);
/* Lists the numeric addresses of a name, and blocks on DNS. If the name has any of the preferred family, only those are listed, so
 * that each host appears once. */
enum sock_family { SOCK_BOTH, SOCK_IPV4, SOCK_IPV6 };
void sock_resolve(const char *name, enum sock_family preferred,
                  void (*each)(void *ctx, const char *ip), void *ctx);
/* Creates two connected, non-blocking sockets. Returns 0 or -errno. */
int sock_pair(int ends_out[2]);
void sock_set_nodelay(int fd);
/* 0 turns keepalive off. The interval and the count are Redis's. */
void sock_set_keepalive(int fd, uint32_t seconds);
/* "127.0.0.1:6379", "[::1]:6379", "/path:0" for Unix; always terminated. */
void sock_peer_name(int fd, char *out, size_t cap);
void sock_local_name(int fd, char *out, size_t cap);
/* The peer reads the end after what was written; it may still be read from. */
void sock_end_output(int fd);
/* Whoever waits to read or write it, on any thread, finds it ended. */
void sock_end_both(int fd);
/* Bytes that were written and that the peer's machine does not have yet. 0 also if that is not known. */
size_t sock_unreceived_bytes(int fd);
/* Accepts without blocking. Returns -1 if no connection is waiting. */
int sock_take_connection(int listening_fd);
/* Without waiting. What is there, which stays there; or -errno. Takes so many bytes that were seen. Sends what fits. */
int64_t sock_peek(int fd, void *into, size_t len);
void sock_take(int fd, void *into, size_t len);
int64_t sock_try_send(int fd, const void *data, size_t len); /* Returns the result of send(). */
bool sock_peer_is_loopback(int fd);                          /* Unix sockets count as loopback. */
uint16_t sock_local_port(int fd);

/* How far an address reaches. */
enum sock_scope {
    SOCK_NO_ADDRESS, /* The text is not a numeric address, "*" or "::*". */
    SOCK_LOOPBACK,
    SOCK_PRIVATE, /* RFC 1918, RFC 6598, link-local and unique local addresses */
    SOCK_PUBLIC,
    SOCK_ANY, /* a listener on every address of this machine */
};
enum sock_scope sock_scope_of(const char *address);

#endif
