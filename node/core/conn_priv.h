/* node/core/conn_priv.h: what the files that serve a connection share. */
#ifndef MOON_NODE_CORE_CONN_PRIV_H
#define MOON_NODE_CORE_CONN_PRIV_H

#include "node/core/conn.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"

/* These two charge the growth of a buffer to c's workspace. */
void conn__grow(const struct conn *c, struct buf *b, size_t more);
static inline void conn__add(const struct conn *c, struct buf *b, const void *data, size_t len)
{
    if (unlikely(b->cap - b->len < len)) conn__grow(c, b, len);
    buf_add(b, data, len);
}

/* No request must wait for the buffers of requests that are done. */
static inline bool conn__is_too_large_to_keep(const struct conn *c, const struct buf *b,
                                              size_t most)
{
    if (unlikely(b->cap > most)) return true;
    return unlikely(b->cap > SMALL_OUTPUT_BYTES) &&
           ((c->waits & WAIT_MEMORY) || account_all_are_full ||
            !account_has_spare(c->unread.tenant));
}

/* True if c may keep such a buffer after all, because it has just moved `bytes` and will probably do so again. */
bool conn__is_worth_keeping(const struct conn *c, const struct buf *b, size_t bytes);

/* Handles a failed socket. A client that closes without reading causes that with the first reply,
 * while its later requests may still be waiting. Returns false if c is closed. */
bool conn__outlasts_socket(struct conn *c);
/* Only conn.c may call the dispatcher. These are its dispatch_resend() and balance_offer(). */
void conn__resend(struct conn *c);
COLD void conn__offer(struct conn *c);
void conn__on_sent(struct io_stream *s, int32_t err);

#endif
