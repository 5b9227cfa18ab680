/* node/data/replication/psync/feed.h: merges the effects of all shards into one PSYNC stream of
 * commands.
 *
 * Each worker collects the effects that it produces, on whichever shard. It adds them to the
 * backlog before another thread can depend on them: before it sends replies or messages, and
 * before it releases a shard. The stream's order is therefore one that clients could have
 * observed, at the cost of one lock per event-loop iteration. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_FEED_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_FEED_H

#include "node/data/replication/role.h"
#include "node/requests/dispatch/dispatch.h"

/* Turns the collection of effects for PSYNC (dispatch_feed) on or off. All shards must be paused,
 * with no transaction in flight. */
void feed_switch(bool on);

/* While muted, this thread's effects are left out of the stream. Calls nest. */
void feed_mute(bool on);
void feed_close(void); /* Frees this thread's buffer before the thread exits. */

/* Adds commands that set the TTLs of the hash's fields again. */
void feed_field_times(uint8_t db, const struct record *hash);
void feed_ping(void);
/* Makes a promoted replica produce the stream itself, under a new ID. Call it under the barrier. */
void feed_take_over(void);

/* feed_mark() sets mark->ticket to the offset after all writes so far, and asks the replicas to
 * acknowledge it. */
void feed_mark(struct role_mark *mark);

#endif
