/* shard/link/link.h: a blocking client connection to a node, for threads that are allowed to
 * block. */
#ifndef MOON_LINK_LINK_H
#define MOON_LINK_LINK_H

#include <stdatomic.h>

#include "shard/base/buf.h"
#include "shard/resp/value.h"

struct tls_context;

enum link_failure {
    LINK_CLOSED,
    LINK_REFUSED,
    LINK_TIMEOUT,
    LINK_INTERRUPTED,
    LINK_TLS,
    LINK_NOT_RESP
};

/* An optional flag that is set when the process stops. It interrupts the waits of all links. */
extern const atomic_bool *link_stopping;

struct link {
    int fd;                         /* A non-blocking socket, or -1. */
    int64_t idle_ms_max;            /* The longest wait for the socket, or 0 for no limit. */
    const atomic_bool *interrupted; /* If not NULL, another thread sets it to end all waiting. */
    const char *error;              /* Why the last call has failed. */
    enum link_failure failure;
    struct tls *tls; /* NULL for a plain connection. */
    struct buf in, out, sealed;
    size_t used; /* The number of bytes at the start of `in` that hold replies already returned. */
    struct arena values;
    struct arena_mark empty;
};
void link_init(struct link *l, int64_t idle_ms_max);
void link_close(struct link *l);
/* Tries every address of the host. Returns false if none accepts in time. */
MUST_CHECK bool link_connect(struct link *l, const char *host, uint16_t port);
/* Performs the TLS handshake. If `name` is given, the server's certificate must match it. */
MUST_CHECK bool link_secure(struct link *l, struct tls_context *context, const char *name);
/* Queues a command for the next link_send(). */
void link_add(struct link *l, const struct bytes *argv, uint32_t argc);
#define LINK_ADD(l, ...)                                                                           \
    link_add(l, (const struct bytes[]){__VA_ARGS__},                                               \
             sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
MUST_CHECK bool link_send(struct link *l);
/* Appends to `in` what arrives within wait_ms, which may be nothing. Returns false if the link has
 * ended. */
MUST_CHECK bool link_receive(struct link *l, int wait_ms);
/* Reads the raw bytes of the next reply, which are valid until the next call. */
MUST_CHECK bool link_read_bytes(struct link *l, struct bytes *out);
/* Reads the next reply, which is valid until the next call. Returns false if none came in time. */
MUST_CHECK bool link_read(struct link *l, struct resp_value *out);

#endif
