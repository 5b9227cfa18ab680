/* shard/exec/tap.h: a tap receives every effect of a shard as it is made, whether or not the
 * shard has a WAL. Taps feed replication. All calls happen on the thread that holds the shard,
 * which may have borrowed it. */
#ifndef MOON_EXEC_TAP_H
#define MOON_EXEC_TAP_H

#include "shard/journal/journal.h"
#include "shard/types/record.h"

struct db_key;
struct record;
struct shard;

struct shard_tap {
    struct shard_tap *next;
    /* Receives a WAL record in the middle of a command, so it should only copy it and wake a
     * task. With `joined`, it is in one atomic group with the previous record. No group is open
     * while tasks run. If a group has several txids, the last one counts. */
    void (*record)(struct shard_tap *t, const struct journal_head *head, bool joined,
                   const struct bytes *args, uint32_t argc);
    /* The remaining callbacks may be NULL. They serve taps that translate effects into other
     * commands. `group` is called before and after each atomic group. */
    void (*group)(bool begins);
    /* Called before and after the records that build a whole value. */
    void (*value)(const struct db_key *key, const struct record *r, bool begins);
    /* Passes the names of expired fields or members before their WAL record, which holds only their
     * count. */
    void (*fields_expire)(const struct db_key *key, enum value_type type,
                          const struct bytes *fields, uint32_t count);
    /* Called after a record that trims a stream with DELREF or ACKED while it has consumer
     * groups. `ids` is what stream_trim.ids_out has received. */
    void (*trimmed)(const struct db_key *key, const struct record *r, struct bytes ids,
                    bool delref);
    /* One tap per shard may set this instead of `record`, and that tap may be added at any time. It
     * is called before an effect on keys is logged, with the command's time or 0. It may log an
     * engine's records, which form an atomic group with the effect if it calls shard_tap_group()
     * first. */
    void (*precede)(struct shard_tap *t, const struct journal_head *head, int64_t now_ms,
                    const struct bytes *args, uint32_t argc);
    bool has_group;
};
/* Add and remove taps only between commands. To see only whole transactions, add the taps to all
 * shards while no transaction is in flight (multishard_when_alone()). */
void shard_tap_add(struct shard *s, struct shard_tap *t);
void shard_tap_remove(struct shard *s, struct shard_tap *t);
/* Opens an atomic group unless one is open. Outside `precede`, the tap must end it itself. */
void shard_tap_group(struct shard *s, struct shard_tap *t);
void shard_tap_group_end(struct shard *s, struct shard_tap *t);

struct change;
struct exec;
/* Deletes at most `max` fields of the open hash that expire by due_ms, after reporting their names
 * to the taps. Returns their number. The caller logs and commits the change. */
uint64_t exec_drop_due_fields(struct exec *x, struct change *c, int64_t due_ms, uint64_t max);

#endif
