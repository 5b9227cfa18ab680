/* node/replication/psync/translate.h: effects of the log as commands that Redis 7 understands. Each function appends RESP.
 *
 * All replicas read the same bytes, and Redis discards a transaction that holds an unknown command. So what not every server
 * knows travels inside a command that every server does. */
#ifndef MOON_NODE_REPLICATION_PSYNC_TRANSLATE_H
#define MOON_NODE_REPLICATION_PSYNC_TRANSLATE_H

#include "shard/exec/shard.h"

/* EVAL this 0 command …: run where the command exists (times of hash fields). */
#define TRY_SCRIPT "redis.pcall(unpack(ARGV))"
/* EVAL this 0 command …: a Moon replica skips it, because a unit follows that says the same more exactly. */
#define NOT_MOON_SCRIPT "redis.call(unpack(ARGV))"
/* PING with this, followed by a unit as the log encodes it: only Moon applies it (engines). */
#define UNIT_PREFIX "moon-unit:"

struct effect { /* just made: the key is as the effect has left it */
    const struct shard *shard;
    const struct journal_head *head;
    const struct bytes *args;
    uint32_t argc;
    bool restored; /* it is a piece of an engine's value that translate_value() has said whole */
};
/* False: it cannot be said, or there is no memory. */
MUST_CHECK bool translate_effect(struct buf *out, const struct effect *e);
MUST_CHECK bool translate_value(struct buf *out, struct bytes key, const struct record *r);
void translate_select(struct buf *out, uint8_t db);
void translate_hdel(struct buf *out, struct bytes key, const struct bytes *fields, uint32_t count);
void translate_field_times(struct buf *out, const struct record *hash);
/* Has Redis 7 trim those entries (shard_tap.trimmed). A Moon replica has done so by then. */
void translate_trimmed(struct buf *out, const struct record *r, struct bytes ids, bool delref);
void translate_publish(struct buf *out, bool sharded, struct bytes channel, struct bytes message);

#endif
