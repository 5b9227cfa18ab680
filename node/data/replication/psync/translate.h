/* node/data/replication/psync/translate.h: translates effects into commands that Redis 7 understands.
 * Each function appends RESP, on the thread that produced the effect.
 *
 * All replicas read the same bytes, and Redis discards a transaction that contains an unknown
 * command. Anything that some servers lack is therefore wrapped in EVAL or PING, which all of
 * them have. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_TRANSLATE_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_TRANSLATE_H

#include "shard/exec/shard.h"

/* `EVAL <this> 0 command …` runs the command only on servers that have it, such as those for
 * hash field TTLs. */
#define TRY_SCRIPT "redis.pcall(unpack(ARGV))"
/* `EVAL <this> 0 command …` is skipped by a Moon replica, which applies the more exact WAL
 * record that follows. */
#define NOT_MOON_SCRIPT "redis.call(unpack(ARGV))"
/* A PING whose argument is this prefix and an encoded WAL record. Only Moon applies it; engines'
 * effects travel this way. */
#define RECORD_PREFIX "moon-unit:"

struct effect { /* An effect that has just run: the key is still as the effect left it. */
    const struct shard *shard;
    const struct journal_head *head;
    const struct bytes *args;
    uint32_t argc;
    /* The effect is part of an engine value that translate_value() has already sent whole. */
    bool restored;
};
/* Returns about how many bytes these words take in a command. */
size_t translate_words_bytes(const struct bytes *words, uint32_t count);
/* Makes room for about `bytes` more. Returns false if the process cannot hold them, or the copy of
 * `out` in the backlog. */
MUST_CHECK bool translate_try_room(struct buf *out, size_t bytes);
/* The next two functions return false if there is no translation or no memory. */
MUST_CHECK bool translate_effect(struct buf *out, const struct effect *e);
MUST_CHECK bool translate_value(struct buf *out, struct bytes key, const struct record *r);
void translate_select(struct buf *out, uint8_t db);
void translate_expired(struct buf *out, struct bytes key, enum value_type type,
                       const struct bytes *names, uint32_t count);
void translate_field_times(struct buf *out, const struct record *r);
/* Emits the commands that make Redis 7 trim these stream entries (shard_tap.trimmed). A Moon
 * replica has already trimmed them by then. */
void translate_trimmed(struct buf *out, const struct record *r, struct bytes ids, bool delref);
void translate_publish(struct buf *out, bool sharded, struct bytes channel, struct bytes message);

#endif
