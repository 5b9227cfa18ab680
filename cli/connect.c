/* A connection to a node: name resolution, TCP or Unix. */
#include "cli/connect.h"

#include "cli/cli.h"
#include "shard/base/bytes.h"

#include <errno.h>
#include <fcntl.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define LOOK_MS 100

/* Waits for a connection that is in progress. Returns false with errno. */
static bool await_connection(int fd, double timeout_s, const atomic_bool *gives_up)
{
    int error = ETIMEDOUT;
    for (int64_t ms = 0; timeout_s == 0 || (double)ms < timeout_s * 1e3; ms += LOOK_MS) {
        if (poll(&(struct pollfd){.fd = fd, .events = POLLOUT}, 1, LOOK_MS) > 0) {
            (void)getsockopt(fd, SOL_SOCKET, SO_ERROR, &error, &(socklen_t){sizeof error});
            break;
        }
        if (!*gives_up) continue;
        error = EINTR;
        break;
    }
    errno = error;
    return error == 0;
}

/* With a send timeout, connect() fails with EINTR when the process is stopped and continued. Another
 * call goes on with the same attempt, and has the whole timeout again. */
static bool connect_blocking(int fd, const struct sockaddr *to, socklen_t to_len)
{
    while (connect(fd, to, to_len) != 0)
        if (errno != EINTR || cli_interrupted) return false;
    return true;
}

static bool connect_socket(int fd, const struct sockaddr *to, socklen_t to_len, double timeout_s,
                           const atomic_bool *gives_up)
{
    if (gives_up == NULL)
        return connect_blocking(fd, to, to_len) && fcntl(fd, F_SETFL, O_NONBLOCK) == 0;
    return fcntl(fd, F_SETFL, O_NONBLOCK) == 0 &&
           (connect(fd, to, to_len) == 0 ||
            (errno == EINPROGRESS && await_connection(fd, timeout_s, gives_up)));
}

static int open_one(int family, const struct sockaddr *to, socklen_t to_len, double timeout_s,
                    const atomic_bool *gives_up)
{
    int fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) return -1;
    int on = 1;
    int64_t us = (int64_t)(timeout_s * 1e6);
    const struct timeval limit = {us / 1000000, us % 1000000};
    /* The send timeout also limits connect(). */
    (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
    if (family != AF_UNIX) (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    if (connect_socket(fd, to, to_len, timeout_s, gives_up)) return fd;
    int saved = errno == EINPROGRESS || errno == EALREADY ? ETIMEDOUT : errno;
    close(fd);
    errno = saved;
    return -1;
}

static int open_unix(const char *path, double timeout_s, const char **why_out)
{
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    if (strlen(path) >= sizeof to.sun_path) {
        *why_out = "the socket's path is too long";
        return -1;
    }
    memcpy(to.sun_path, path, strlen(path) + 1);
    int fd = open_one(AF_UNIX, (const struct sockaddr *)&to, sizeof to, timeout_s, NULL);
    if (fd < 0) *why_out = strerrordesc_np(errno);
    return fd;
}

int connect_open(const char *host, uint16_t port, const char *path, double timeout_s,
                 const atomic_bool *gives_up, const char **why_out)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *found = NULL;
    char service[8];
    int fd = -1;
    if (path != NULL) return open_unix(path, timeout_s, why_out);
    snprintf(service, sizeof service, "%u", (unsigned)port);
    int bad = getaddrinfo(host, service, &hints, &found);
    if (bad != 0) {
        *why_out = gai_strerror(bad);
        return -1;
    }
    for (const struct addrinfo *a = found; a != NULL && fd < 0; a = a->ai_next) {
        fd = open_one(a->ai_family, a->ai_addr, a->ai_addrlen, timeout_s, gives_up);
    }
    if (fd < 0) *why_out = strerrordesc_np(errno);
    freeaddrinfo(found);
    return fd;
}
