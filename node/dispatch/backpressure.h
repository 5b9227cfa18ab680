/* node/dispatch/backpressure.h: backpressure from full mailboxes and from a lagging WAL. A
 * connection whose request finds no space ("room") is paused until there is some. This runs on
 * the connection's worker. */
#ifndef MOON_NODE_DISPATCH_BACKPRESSURE_H
#define MOON_NODE_DISPATCH_BACKPRESSURE_H

#include "node/worker.h"

/* A larger request travels as a heap block, and the ring carries only its address. */
#define REQUEST_INLINE_MAX (16u << 10)

/* True if that shard's mailbox can take a request. */
bool backpressure__has(const struct worker *w, uint32_t to);
/* True if the mailbox of every other shard can take a request. */
bool backpressure__has_all(const struct worker *w);
/* True if the mailbox of every other shard can take that shard's share of a transaction. */
bool backpressure__takes_parts(const struct worker *w);

/* backpressure__wait() pauses c until there is space for its request. `wanted` is the shard
 * whose mailbox is full, or ROOM_LOG for a backlog in the WAL or of push messages. */
#define ROOM_LOG SHARDS_MAX
#define ROOM_TXN 0x80u /* Or-ed with a shard: the space is needed for a transaction. */
static_assert(SHARDS_MAX <= 64, "worker.room_shards has a bit for each");
void backpressure__wait(struct worker *w, struct conn *c, uint32_t wanted);
/* Like backpressure__wait(), and also skips c's current and remaining requests in this batch. */
void backpressure__stall(struct worker *w, struct conn *c, uint32_t wanted);
/* If any other shard's mailbox is full, stalls c and returns true. */
bool backpressure__must_wait(struct worker *w, struct conn *c);
/* Checks for mailbox space for a transaction on each shard whose entry in `arguments` is not 0,
 * or on all shards if `arguments` is NULL. If a mailbox is full, stalls c and returns true. */
bool backpressure__must_wait_for_parts(struct worker *w, struct conn *c, const uint32_t *arguments);
/* True if space has become available that some connection waits for. */
bool backpressure__came(const struct worker *w);

/* True if writes must wait, because the WAL or the delivery of push messages lags. They are
 * delayed, never refused. */
static inline bool backpressure__behind(const struct worker *w)
{
    return w->pushes_behind || (w->shard.journal != NULL && journal_behind(w->shard.journal)) ||
           (unlikely(w->shard.waits) && w->behind_lsn > shard_released(&w->shard));
}

#endif
