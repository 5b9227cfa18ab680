/* shard/exec/tap.h: a tap is told every effect of a shard as it is made, whether or not the shard has a log. Replication
 * is fed by taps. All calls are on the thread that works on the shard, which may be one that borrowed it. */
#ifndef MOON_EXEC_TAP_H
#define MOON_EXEC_TAP_H

#include "shard/journal/journal.h"

struct db_key;
struct record;
struct shard;

struct shard_tap {
    struct shard_tap *next;
    /* In the middle of a command: copy the unit, change nothing, wake a task. `joined`: it is in one group with the unit
     * before it. No group is open while tasks run. Of several txids in a group the last one counts. */
    void (*unit)(struct shard_tap *t, const struct journal_head *head, bool joined,
                 const struct bytes *args, uint32_t argc);
    /* The rest may be NULL; it serves a tap that says effects in other words. Around each group: */
    void (*group)(bool begins);
    /* Around the units that build a whole value. */
    void (*value)(const struct db_key *key, const struct record *r, bool begins);
    /* Before the unit of expired fields, which only counts them. */
    void (*fields_expire)(const struct db_key *key, const struct bytes *fields, uint32_t count);
    /* After a unit that trims a stream with groups by DELREF or ACKED: the entries that went, as struct stream_id. */
    void (*trimmed)(const struct db_key *key, const struct record *r, struct bytes ids,
                    bool delref);
    /* In place of `unit`, for one tap of a shard, which may be added at any time: told before an effect on keys is logged, with
     * the time of its command (0: none). It may log units of an engine; after shard_tap_group() they form a group with it. */
    void (*precede)(struct shard_tap *t, const struct journal_head *head, int64_t now_ms,
                    const struct bytes *args, uint32_t argc);
    bool has_group;
};
/* Between commands. To see transactions whole, tap all shards while none is under way: multishard_when_alone(). */
void shard_tap_add(struct shard *s, struct shard_tap *t);
void shard_tap_remove(struct shard *s, struct shard_tap *t);
/* Opens a group unless one is open. Outside of `precede` the tap ends it itself. */
void shard_tap_group(struct shard *s, struct shard_tap *t);
void shard_tap_group_end(struct shard *s, struct shard_tap *t);

#endif
