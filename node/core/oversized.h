/* node/core/oversized.h: refuses a request that is too large for the memory that is left, as soon as
 * its headers say so. The rest of it is read and dropped, so the client gets the error and keeps its
 * connection. */
#ifndef MOON_NODE_CORE_OVERSIZED_H
#define MOON_NODE_CORE_OVERSIZED_H

#include "node/core/conn.h"

/* Smaller requests are not checked. */
#define FREE_REQUEST_BYTES (256u << 10)

/* Binds c to the workspace of its user, if it has one. Admission does that too, but only when the
 * first request is complete. node/access/acl sets it. */
extern void (*oversized_bind)(struct conn *c);

/* Makes room for the unfinished request that c's input begins with, before `more` bytes are added to the
 * input. If that fails, it replies with an error and sets CONN_SKIPS, or c gets WAIT_MEMORY. */
void oversized_check(struct conn *c, size_t more);
/* Drops what c->in has of the refused request, and clears CONN_SKIPS at its end. */
void oversized_skip(struct conn *c);

#define ERR_REQUEST_TOO_LARGE                                                                      \
    "OOM the request is too large for the memory that the node has left. Send less at once"

#endif
