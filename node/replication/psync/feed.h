/* node/replication/psync/feed.h: the effects of all shards become one stream of commands.
 *
 * Each thread collects what it does, on whichever shard, and adds that to the backlog before anybody else can build on it:
 * before replies and messages leave, and before it lets go of a shard. So the stream is in an order that clients could have
 * seen, at the cost of one lock a pass. */
#ifndef MOON_NODE_REPLICATION_PSYNC_FEED_H
#define MOON_NODE_REPLICATION_PSYNC_FEED_H

#include "node/dispatch/dispatch.h"
#include "node/replication/role.h"

/* Sets dispatch_feed, while all shards are paused and no transaction is under way. */
void feed_switch(bool on);

void feed_mute(bool on); /* what this thread does meanwhile is left out */
void feed_close(void);   /* this thread ends */

void feed_field_times(uint8_t db, const struct record *hash); /* says them again */
void feed_ping(void);
/* The node was a replica, and writes the stream itself from here on. Under the barrier. */
void feed_take_over(void);

/* Sets mark->ticket to the offset behind all writes so far, and asks replicas to acknowledge it. Behind an unfinished
 * transaction there is no offset yet: then the ticket is above any, until a later feed_settle(). */
void feed_mark(struct role_mark *mark);
void feed_settle(struct role_mark *mark);

#endif
