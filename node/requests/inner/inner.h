/* node/requests/inner/inner.h: a connection without a socket, which runs commands for a client. Everything
 * here runs on the worker that opened it. conn_close_now() ends it. */
#ifndef MOON_NODE_REQUESTS_INNER_INNER_H
#define MOON_NODE_REQUESTS_INNER_INNER_H

#include "node/core/worker.h"
#include "shard/resp/scan.h"

struct inner {
    /* `heard` is called when `reply` has all replies. `closed` comes last, and may free the struct. */
    void (*heard)(struct inner *i), (*closed)(struct inner *i);
    struct conn *conn;   /* NULL from `closed` on. */
    struct buf reply;    /* The user frees it. */
    bool is_running;     /* Replies are due. It stays set if the connection closes before them. */
    struct conn *client; /* See inner_tie(). */
    bool is_due, has_sent, is_closed;
    struct inner *next_due;
    struct resp_scan scan;
    size_t scanned;
};

/* `i` is zero but for its functions, and must not move. Returns NULL, or the error after which it has
 * closed the connection. */
const char *inner_open(struct inner *i, const struct conn *client);
/* Sends `count` requests, whose text must stay until `heard` or `closed`. The first may be sent from a command.
 */
void inner_send(struct inner *i, struct bytes requests, uint64_t count);
/* Makes the connection end with its client, or at inner_release(). Both set `client` to NULL. */
void inner_tie(struct inner *i, struct conn *client);
void inner_release(struct conn *client);
/* Returns NULL for an ordinary connection. */
struct inner *inner_of(const struct conn *c);

#endif
