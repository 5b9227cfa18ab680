/* node/requests/dispatch/backpressure.h: the queue of connections that wait for mailbox space, for a lagging
 * WAL, for a key lock or for a shard. This runs on the connection's worker. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_BACKPRESSURE_H
#define MOON_NODE_REQUESTS_DISPATCH_BACKPRESSURE_H

#include "node/core/worker.h"

/* A larger request travels as a heap block, and the ring carries only its address. */
#define REQUEST_INLINE_MAX (16u << 10)

/* True if that shard's mailbox can take a request. */
bool backpressure__has(const struct worker *w, uint32_t to);
/* Returns a shard whose mailbox cannot take a request, or SHARDS_MAX if all can. Any connection
 * command may call worker_everywhere(), which relies on space for one message to each worker. */
uint32_t backpressure__any_full(const struct worker *w);

/* True if writes must wait, because the WAL or the delivery of push messages lags. They are
 * delayed, never refused. */
static inline bool backpressure__behind(const struct worker *w)
{
    return w->pushes_behind || (w->shard.journal != NULL && journal_behind(w->shard.journal)) ||
           (unlikely(w->shard.waits) && w->behind_lsn > shard_released(&w->shard));
}

/* Queues c for one of WAITS_IN_QUEUE, unless it is queued already. `what` is the shard for
 * WAIT_MAILBOX and WAIT_SHARD, and the result of shard_await_unlock() for WAIT_KEY_LOCK. */
void backpressure__wait(struct conn *c, enum wait_reason reason, uint64_t what);
/* Like backpressure__wait(), but the current request is postponed too (conn_postpone()). */
void backpressure__postpone(struct conn *c, enum wait_reason reason, uint64_t what);
void backpressure__leave(struct conn *c); /* Takes a closing connection out of the queue. */
/* True if a resource that a queued connection waits for has become available. */
bool backpressure__came(const struct worker *w);

#endif
