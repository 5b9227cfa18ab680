/* shard/rt/sock.c: creating sockets. Addresses have the syntax of the `bind` directive. Host names
 * go to the system's blocking resolver, so only startup and CONFIG SET bind should pass them. */
#include "shard/rt/sock.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/sockios.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/attr.h"
#include "shard/base/minmax.h"
#include "shard/base/sandbox.h"

#define WAIT_STEP_MS 10u

static void set_int(int fd, int level, int name, int value)
{
    (void)setsockopt(fd, level, name, &value, sizeof value);
}

/* ---- Listening and connecting */

static int bind_and_listen(const struct addrinfo *a, int backlog)
{
    int fd = socket(a->ai_family, a->ai_socktype | SOCK_CLOEXEC | SOCK_NONBLOCK, a->ai_protocol);
    if (fd < 0) return -errno;
    set_int(fd, SOL_SOCKET, SO_REUSEADDR, 1);
    /* Make IPv6 sockets IPv6-only, so that the two listeners of `bind * -::*` do not collide. */
    if (a->ai_family == AF_INET6) set_int(fd, IPPROTO_IPV6, IPV6_V6ONLY, 1);
    if (bind(fd, a->ai_addr, a->ai_addrlen) == 0 && listen(fd, backlog) == 0) return fd;
    int err = -errno;
    (void)close(fd);
    return err;
}

static int resolve_errno(int eai)
{
    if (eai == EAI_SYSTEM) return errno != 0 ? -errno : -EIO;
    if (eai == EAI_MEMORY) return -ENOMEM;
    if (eai == EAI_AGAIN) return -EAGAIN;
    return -EADDRNOTAVAIL;
}

static int resolve(const char *address, uint16_t port, bool passive, struct addrinfo **out)
{
    char service[8];
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                             .ai_flags = AI_NUMERICSERV | (passive ? AI_PASSIVE : 0)};
    if (strcmp(address, "*") == 0) {
        address = "0.0.0.0";
    } else if (strcmp(address, "::*") == 0) {
        address = "::";
    }
    if (strchr(address, ':') != NULL) hints.ai_family = AF_INET6;
    (void)snprintf(service, sizeof service, "%u", port);
    int rc = getaddrinfo(address, service, &hints, out);
    return rc == 0 ? 0 : resolve_errno(rc);
}

/* Returns the preferred address family if the list has an address of it, or else AF_UNSPEC. */
static int family_among(const struct addrinfo *list, enum sock_family preferred)
{
    int family = preferred == SOCK_IPV6 ? AF_INET6 : AF_INET;
    for (const struct addrinfo *a = list; a != NULL && preferred != SOCK_BOTH; a = a->ai_next)
        if (a->ai_family == family) return family;
    return AF_UNSPEC;
}

void sock_resolve(const char *name, enum sock_family preferred,
                  void (*each)(void *ctx, const char *ip), void *ctx)
{
    struct addrinfo *list = NULL;
    char ip[NI_MAXHOST];
    if (resolve(name, 0, false, &list) < 0) return;
    int family = family_among(list, preferred);
    for (const struct addrinfo *a = list; a != NULL; a = a->ai_next)
        if ((family == AF_UNSPEC || a->ai_family == family) &&
            getnameinfo(a->ai_addr, a->ai_addrlen, ip, sizeof ip, NULL, 0, NI_NUMERICHOST) == 0)
            each(ctx, ip);
    freeaddrinfo(list);
}

/* As in Redis, `bind localhost` means 127.0.0.1, even where the name also stands for ::1. */
int sock_listen_tcp(const char *address, uint16_t port, int backlog)
{
    struct addrinfo *list = NULL;
    int fd = resolve(address, port, true, &list);
    if (fd < 0) return fd;
    fd = -EADDRNOTAVAIL;
    int first = family_among(list, SOCK_IPV4);
    for (const struct addrinfo *a = list; a != NULL && fd < 0; a = a->ai_next)
        if (a->ai_family == first) fd = bind_and_listen(a, backlog);
    for (const struct addrinfo *a = list; a != NULL && fd < 0 && fd != -EADDRINUSE; a = a->ai_next)
        if (a->ai_family != first) fd = bind_and_listen(a, backlog);
    freeaddrinfo(list);
    return fd;
}

int sock_listen_tcp_wait(const char *address, uint16_t port, int backlog, uint32_t wait_ms)
{
    const struct timespec step = {.tv_nsec = WAIT_STEP_MS * 1000000};
    for (;;) {
        int fd = sock_listen_tcp(address, port, backlog);
        if (fd != -EADDRINUSE || wait_ms < WAIT_STEP_MS) return fd;
        (void)nanosleep(&step, NULL);
        wait_ms -= WAIT_STEP_MS;
    }
}

int sock_connect_tcp(const char *ip, uint16_t port)
{
    struct addrinfo *a = NULL;
    int result = resolve(ip, port, false, &a);
    if (result < 0) return result;
    int fd = socket(a->ai_family, a->ai_socktype | SOCK_CLOEXEC | SOCK_NONBLOCK, a->ai_protocol);
    bool begun = fd >= 0 && (connect(fd, a->ai_addr, a->ai_addrlen) == 0 || errno == EINPROGRESS);
    result = begun ? fd : -errno;
    if (!begun && fd >= 0) (void)close(fd);
    freeaddrinfo(a);
    return result;
}

int sock_connect_error(int fd)
{
    int error = 0;
    socklen_t len = sizeof error;
    return getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &len) == 0 ? error : errno;
}

int sock_pair(int ends_out[2])
{
    int rc = socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0, ends_out);
    return rc == 0 ? 0 : -errno;
}

/* True if a process listens on the Unix socket, which means that its file is not stale. */
static bool unix_answers(const struct sockaddr_un *name)
{
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return false;
    bool answers = connect(fd, (const void *)name, sizeof *name) == 0 || errno == EAGAIN;
    (void)close(fd);
    return answers;
}

static int remove_stale(const struct sockaddr_un *name)
{
    struct stat st;
    if (lstat(name->sun_path, &st) != 0) return errno == ENOENT ? 0 : -errno;
    if (!S_ISSOCK(st.st_mode) || unix_answers(name)) return -EADDRINUSE;
    return unlink(name->sun_path) == 0 ? 0 : -errno;
}

static bool give_to_group(const char *path, uint32_t group)
{
    struct stat st;
    if (stat(path, &st) == 0 && st.st_gid == group) return true;
    if (sandbox_allows(SANDBOX_CHOWN)) return fchownat(AT_FDCWD, path, (uid_t)-1, group, 0) == 0;
    errno = EPERM;
    return false;
}

int sock_listen_unix(const char *path, uint32_t mode, uint32_t group, int backlog)
{
    struct sockaddr_un name = {.sun_family = AF_UNIX};
    size_t len = strlen(path);
    if (len == 0) return -EINVAL;
    if (len >= sizeof name.sun_path) return -ENAMETOOLONG;
    memcpy(name.sun_path, path, len);
    int err = remove_stale(&name);
    if (err < 0) return err;
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return -errno;
    if (bind(fd, (const void *)&name, sizeof name) != 0) goto out_close;
    /* Set the group and the mode before listen(), so that no client can connect while the socket
     * has the umask's permissions. */
    if (group != SOCK_GROUP_SAME && !give_to_group(path, group)) goto out_unlink;
    if (mode != 0 && chmod(path, (mode_t)mode) != 0) goto out_unlink;
    if (listen(fd, backlog) != 0) goto out_unlink;
    return fd;
out_unlink:
    err = -errno;
    (void)unlink(path);
    (void)close(fd);
    return err;
out_close:
    err = -errno;
    (void)close(fd);
    return err;
}

/* ---- Socket options */

bool sock_is_broken(int fd)
{
    struct pollfd p = {.fd = fd};
    return poll(&p, 1, 0) > 0 && (p.revents & (POLLHUP | POLLERR));
}

int64_t sock_silent_ms(int fd)
{
    struct tcp_info info;
    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &(socklen_t){sizeof info}) != 0) return -1;
    return info.tcpi_last_data_sent;
}

void sock_set_nodelay(int fd)
{
    set_int(fd, IPPROTO_TCP, TCP_NODELAY, 1);
}

void sock_limit_unsent(int fd, uint32_t bytes)
{
    set_int(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, (int)bytes);
}

void sock_set_keepalive(int fd, uint32_t seconds)
{
    set_int(fd, SOL_SOCKET, SO_KEEPALIVE, seconds != 0);
    if (seconds == 0) return;
    int idle = seconds < INT32_MAX ? (int)seconds : INT32_MAX;
    set_int(fd, IPPROTO_TCP, TCP_KEEPIDLE, idle);
    set_int(fd, IPPROTO_TCP, TCP_KEEPINTVL, idle / 3 > 0 ? idle / 3 : 1);
    set_int(fd, IPPROTO_TCP, TCP_KEEPCNT, 3);
}

void sock_end_both(int fd)
{
    (void)shutdown(fd, SHUT_RDWR);
}

void sock_end_output(int fd)
{
    (void)shutdown(fd, SHUT_WR);
}

size_t sock_unreceived_bytes(int fd)
{
    int bytes = 0; /* The FIN counts as one byte, and its acknowledgement comes late. */
    return ioctl(fd, SIOCOUTQ, &bytes) != 0 || bytes <= 1 ? 0 : (size_t)bytes;
}

/* ---- The addresses of a socket. */

union name {
    struct sockaddr any;
    struct sockaddr_in v4;
    struct sockaddr_in6 v6;
    struct sockaddr_un local;
};

static bool name_get(int fd, bool peer, union name *out)
{
    socklen_t len = sizeof *out;
    memset(out, 0, sizeof *out);
    int rc = peer ? getpeername(fd, &out->any, &len) : getsockname(fd, &out->any, &len);
    return rc == 0;
}

static void name_print(const union name *n, char *out, size_t cap)
{
    char text[INET6_ADDRSTRLEN] = "?";
    if (n->any.sa_family == AF_INET) {
        (void)inet_ntop(AF_INET, &n->v4.sin_addr, text, sizeof text);
        (void)snprintf(out, cap, "%s:%u", text, ntohs(n->v4.sin_port));
    } else if (n->any.sa_family == AF_INET6) {
        (void)inet_ntop(AF_INET6, &n->v6.sin6_addr, text, sizeof text);
        (void)snprintf(out, cap, "[%s]:%u", text, ntohs(n->v6.sin6_port));
    } else if (n->any.sa_family == AF_UNIX) {
        (void)snprintf(out, cap, "%.*s:0", (int)sizeof n->local.sun_path, n->local.sun_path);
    } else {
        (void)snprintf(out, cap, "?:0");
    }
}

void sock_local_name(int fd, char *out, size_t cap)
{
    union name n;
    (void)name_get(fd, false, &n);
    name_print(&n, out, cap);
}

void sock_peer_name(int fd, char *out, size_t cap)
{
    union name n;
    (void)name_get(fd, true, &n);
    /* The client's end of a Unix connection has no name, so show the path that it connected to. */
    if (n.any.sa_family == AF_UNIX && n.local.sun_path[0] == '\0') (void)name_get(fd, false, &n);
    name_print(&n, out, cap);
}

int sock_take_connection(int listening_fd)
{
    return accept4(listening_fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
}

int64_t sock_peek(int fd, void *into, size_t len)
{
    ssize_t n = recv(fd, into, len, MSG_PEEK | MSG_DONTWAIT);
    return n >= 0 ? n : -errno;
}

void sock_take(int fd, void *into, size_t len)
{
    ssize_t n = recv(fd, into, len, MSG_DONTWAIT);
    /* The bytes that were peeked must still be there, because no other thread reads this socket. */
    assert(n == (ssize_t)len);
}

int64_t sock_try_send(int fd, const void *data, size_t len)
{
    return len > 0 ? send(fd, data, len, MSG_DONTWAIT | MSG_NOSIGNAL) : 0;
}

bool sock_peer_is_loopback(int fd)
{
    union name n;
    if (!name_get(fd, true, &n)) return false;
    if (n.any.sa_family == AF_UNIX) return true;
    if (n.any.sa_family == AF_INET) return ntohl(n.v4.sin_addr.s_addr) >> 24 == 127;
    if (n.any.sa_family != AF_INET6) return false;
    const struct in6_addr *a = &n.v6.sin6_addr;
    return IN6_IS_ADDR_LOOPBACK(a) || (IN6_IS_ADDR_V4MAPPED(a) && a->s6_addr[12] == 127);
}

uint16_t sock_local_port(int fd)
{
    union name n;
    if (!name_get(fd, false, &n)) return 0;
    if (n.any.sa_family == AF_INET) return ntohs(n.v4.sin_port);
    return n.any.sa_family == AF_INET6 ? ntohs(n.v6.sin6_port) : 0;
}

/* ---- Classifying addresses. */

static enum sock_scope scope_v4(uint32_t a)
{
    if (a == 0) return SOCK_ANY;
    if (a >> 24 == 127) return SOCK_LOOPBACK;
    bool private = a >> 24 == 10 || a >> 20 == (172u << 4 | 1) || a >> 16 == (192u << 8 | 168) ||
                   a >> 22 == (100u << 2 | 1) || a >> 16 == (169u << 8 | 254);
    return private ? SOCK_PRIVATE : SOCK_PUBLIC;
}

static enum sock_scope scope_v6(const struct in6_addr *a)
{
    if (IN6_IS_ADDR_UNSPECIFIED(a)) return SOCK_ANY;
    if (IN6_IS_ADDR_LOOPBACK(a)) return SOCK_LOOPBACK;
    if (IN6_IS_ADDR_V4MAPPED(a)) {
        uint32_t v4 = 0;
        memcpy(&v4, a->s6_addr + 12, sizeof v4);
        return scope_v4(ntohl(v4));
    }
    bool private = IN6_IS_ADDR_LINKLOCAL(a) || (a->s6_addr[0] & 0xfe) == 0xfc;
    return private ? SOCK_PRIVATE : SOCK_PUBLIC;
}

enum sock_scope sock_scope_of(const char *address)
{
    struct in_addr v4;
    struct in6_addr v6;
    if (strcmp(address, "*") == 0 || strcmp(address, "::*") == 0) return SOCK_ANY;
    if (inet_pton(AF_INET, address, &v4) == 1) return scope_v4(ntohl(v4.s_addr));
    if (inet_pton(AF_INET6, address, &v6) == 1) return scope_v6(&v6);
    return SOCK_NO_ADDRESS;
}
