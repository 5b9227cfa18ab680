/* shard/rt/notify.c: sends each notification to the service manager as one datagram. A node sends
 * so few that no socket is kept open. */
#include "shard/rt/notify.h"

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define MESSAGE_BYTES_MAX 512

/* Parses a Unix socket address: a path, or an abstract name written "@name". Returns the address
 * length, or 0 if the text is neither. */
static socklen_t address_of(const char *text, struct sockaddr_un *out)
{
    size_t len = strlen(text);
    bool path = text[0] == '/', abstract = text[0] == '@';
    if ((!path && !abstract) || len < 2 || len >= sizeof out->sun_path) return 0;
    *out = (struct sockaddr_un){.sun_family = AF_UNIX};
    memcpy(out->sun_path, text, len);
    if (abstract) out->sun_path[0] = '\0';
    return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + len + path);
}

void notify_service(const char *fmt, ...)
{
    struct sockaddr_un to;
    char text[MESSAGE_BYTES_MAX];
    const char *name = getenv("NOTIFY_SOCKET");
    socklen_t to_len = name != NULL ? address_of(name, &to) : 0;
    if (to_len == 0) return;
    va_list args;
    va_start(args, fmt);
    int len = vsnprintf(text, sizeof text, fmt, args);
    va_end(args);
    int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0) return;
    size_t bytes = len < (int)sizeof text ? (size_t)len : sizeof text - 1;
    (void)sendto(fd, text, bytes, MSG_NOSIGNAL, (const void *)&to, to_len);
    (void)close(fd);
}
