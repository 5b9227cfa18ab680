/* node/migration/link.h: a connection to a node as a thread of its own uses it, which may wait. */
#ifndef MOON_NODE_MIGRATION_LINK_H
#define MOON_NODE_MIGRATION_LINK_H

#include <stdatomic.h>

#include "shard/base/buf.h"
#include "shard/resp/value.h"

struct tls_context;

struct link {
    int fd; /* non-blocking; -1: there is none */
    int64_t idle_ms_max;
    const atomic_bool *interrupted; /* NULL, or set by another thread to end all waiting */
    const char *error;              /* why a call has failed */
    struct tls *tls;                /* NULL: plain */
    struct buf in, out, sealed;
    size_t used; /* of `in`: replies that were read */
    struct arena values;
    struct arena_mark empty;
};
void link_init(struct link *l, int64_t idle_ms_max);
void link_close(struct link *l);
/* False: nobody answers there in time. */
MUST_CHECK bool link_connect(struct link *l, const char *host, uint16_t port);
MUST_CHECK bool link_secure(struct link *l, struct tls_context *context); /* the handshake */
/* A command for the next link_send(). */
void link_add(struct link *l, const struct bytes *argv, uint32_t argc);
#define LINK_ADD(l, ...)                                                                           \
    link_add(l, (const struct bytes[]){__VA_ARGS__},                                               \
             sizeof((const struct bytes[]){__VA_ARGS__}) / sizeof(struct bytes))
MUST_CHECK bool link_send(struct link *l);
/* Appends to `in` what comes within wait_ms, which may be nothing. False: the link is over. */
MUST_CHECK bool link_receive(struct link *l, int wait_ms);
/* The next reply; it stays until the next call. False: none came in time. */
MUST_CHECK bool link_read(struct link *l, struct resp_value *out);

#endif
