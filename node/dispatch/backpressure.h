/* node/dispatch/backpressure.h: room in the mailboxes of other shards and in the log, and the connections that wait for some. */
#ifndef MOON_NODE_DISPATCH_BACKPRESSURE_H
#define MOON_NODE_DISPATCH_BACKPRESSURE_H

#include "node/worker.h"

/* Requests above this travel as a block on the heap, the ring carries its address. */
#define REQUEST_INLINE_MAX (16u << 10)

bool backpressure__has(const struct worker *w, uint32_t to); /* for a request to that shard */
bool backpressure__has_all(const struct worker *w);          /* for one to each of the others */
bool backpressure__takes_parts(const struct worker *w); /* for a part of a transaction on each */

/* c has a request that found no room in the mailbox of that shard (or, ROOM_LOG, in the log, or for pushes): it is seen to
 * again when there is some. */
#define ROOM_LOG SHARDS_MAX
#define ROOM_TXN 0x80u /* beside the shard: room for a part of a transaction */
static_assert(SHARDS_MAX <= 64, "worker.room_shards has a bit for each");
void backpressure__wait(struct worker *w, struct conn *c, uint32_t wanted);
/* The same, and the rest of what c has in this batch is not run, nor what runs now. */
void backpressure__stall(struct worker *w, struct conn *c, uint32_t wanted);
/* True: c waits until there is room for a message to each of the others. */
bool backpressure__must_wait(struct worker *w, struct conn *c);
/* For parts of a transaction on all shards with arguments (NULL: on all). True: c waits for one that has no room. */
bool backpressure__must_wait_for_parts(struct worker *w, struct conn *c, const uint32_t *arguments);
bool backpressure__came(const struct worker *w); /* some that somebody waits for */

/* Writers wait for the disk, and for those whom they push to, instead of being refused. */
static inline bool backpressure__behind(const struct worker *w)
{
    return w->pushes_behind || (w->shard.journal != NULL && journal_behind(w->shard.journal)) ||
           (unlikely(w->shard.waits) && w->behind_lsn > shard_released(&w->shard));
}

#endif
