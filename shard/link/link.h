/* shard/link/link.h: a connection to a node, for a thread that may wait. */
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

/* NULL, or a flag that ends the waiting of all links when it is set: the process stops. */
extern const atomic_bool *link_stopping;

struct link {
    int fd;                         /* A non-blocking socket, or -1. */
    int64_t idle_ms_max;            /* 0 means no limit. */
    const atomic_bool *interrupted; /* If not NULL, another thread sets it to end all waiting. */
    const char *error;              /* Why the last call has failed. */
    enum link_failure failure;
    struct tls *tls; /* It is NULL for a plain connection. */
    struct buf in, out, sealed;
    size_t used; /* The bytes of `in` that hold replies which were read. */
    struct arena values;
    struct arena_mark empty;
};
void link_init(struct link *l, int64_t idle_ms_max);
void link_close(struct link *l);
/* Tries every address of the host. Returns false if none accepts in time. */
MUST_CHECK bool link_connect(struct link *l, const char *host, uint16_t port);
/* Makes the handshake. With a name, the certificate of the server must have it. */
MUST_CHECK bool link_secure(struct link *l, struct tls_context *context, const char *name);
/* A command for the next link_send(). */
void link_add(struct link *l, const struct bytes *argv, uint32_t argc);
#define LINK_ADD(l, ...)                                                                           \
    link_add(l, (const struct bytes[]){__VA_ARGS__},                                               \
             sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
MUST_CHECK bool link_send(struct link *l);
/* Appends to `in` what arrives within wait_ms, which may be nothing. Returns false if the link has
 * ended. */
MUST_CHECK bool link_receive(struct link *l, int wait_ms);
/* The bytes of the next reply, until the next call. */
MUST_CHECK bool link_read_bytes(struct link *l, struct bytes *out);
/* Reads the next reply, which is valid until the next call. Returns false if none came in time. */
MUST_CHECK bool link_read(struct link *l, struct resp_value *out);

#endif
