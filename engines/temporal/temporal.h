/* engines/temporal/temporal.h: the past values of keys, for the node and other engines. All calls are made by the thread that
 * works on the shard. Times are Unix milliseconds. */
#ifndef MOON_ENGINES_TEMPORAL_H
#define MOON_ENGINES_TEMPORAL_H

#include "shard/engine.h"

#define TEMPORAL_RETAIN_MS_MAX (INT64_C(100) * 366 * 86400 * 1000)
#define TEMPORAL_PREFIX_BYTES_MAX 4096u
/* Reads the arguments of TEMPORAL.RETAIN. Returns NULL or the error. */
const char *temporal_retain_fault(struct bytes prefix, struct bytes ms, int64_t *ms_out);
/* Checks TEMPORAL.RETAIN prefix 0 for a prefix that has no rule of that command. Returns NULL or
 * the error. */
const char *temporal_removal_fault(const struct shard *s, uint8_t db, struct bytes prefix);
#define ERR_AS_OF "ERR AS_OF takes a Unix time in milliseconds, as TEMPORAL.SNAPSHOT_AT returns it"

enum temporal_record { /* See engines/temporal/FORMAT.md. */
                       /* Its arguments are the prefix, the retention (0 removes it), the horizon,
                        * and perhaps an index. */
                       TEMPORAL_RULE = 1,
                       TEMPORAL_ENTRY = 2,  /* Its arguments are the key and the entry. */
                       TEMPORAL_FORGET = 3, /* Its argument is the key. */
                       /* Its argument is the horizon of the WAL record's slot. */
                       TEMPORAL_SLOT = 4,
                       TEMPORAL_CLEAR = 5,
};

struct shard;
extern const struct engine temporal_engine;

/* ---- for the node */

/* Returns true if there are retention rules, or history that has not been freed yet. */
bool temporal_is_on(const struct shard *s);
bool temporal_records(const struct shard *s, const struct db_key *key);
/* Records this thread's changes under that time, which another node has chosen. 0 ends that. */
void temporal_fix_time(int64_t ms);
/* Starts recording changes. Call it once the data is loaded. */
void temporal_start(struct shard *s);
/* Frees, during a start, the history that had expired when the WAL reached `at_ms`. */
void temporal_collect_replayed(struct shard *s, int64_t at_ms);
uint64_t temporal_bytes(const struct shard *s);
/* Call it before the WAL is replayed once more, and temporal_start() afterwards. */
void temporal_reset(struct shard *s);
/* Sets whether this node is a replica, which records nothing and receives its primary's history
 * instead. Any thread may call it. */
void temporal_set_replica(bool replica);

/* ---- for migrations, on a primary */

enum temporal_slot {
    TEMPORAL_FOREIGN,
    TEMPORAL_OURS,
    TEMPORAL_STAGED,    /* An atomic migration is copying the slot to this node. */
    TEMPORAL_IMPORTING, /* The slot's keys are arriving one by one. */
    TEMPORAL_PURGED,    /* The slot's keys are being deleted. */
};
/* Call it whenever the state of a slot may have changed. */
void temporal_follow_slots(struct shard *s,
                           enum temporal_slot (*state_of)(const void *ctx, uint16_t slot),
                           const void *ctx);
/* Suspends or resumes recording. Used around changes that only copy or delete keys of slots that
 * another node owns. */
void temporal_pause(struct shard *s, bool on);
/* Applies a temporal WAL record from a migration's source: either a rule, or a record about a slot
 * of this shard. */
MUST_CHECK enum rc temporal_import(struct shard *s, const struct engine_record *u);
/* Drops some history of these slots. Returns true to be called again. */
bool temporal_purge_step(struct shard *s, const bool *slots);

/* ---- for a key that a change of the tag rules gives another slot, on a primary */

/* Emits the records from which temporal_adopt_key() builds the key's history in its new slot. */
void temporal_export_key(const struct shard *s, const struct db_key *key, engine_put *put,
                         void *to);
MUST_CHECK bool temporal_adopt_key(struct shard *s, const struct engine_record *u);
void temporal_forget_key(struct shard *s, const struct db_key *key);

/* ---- for a restore */

/* Sets a rule's horizon, so that history is readable from that time on. index.data is NULL for a
 * rule of TEMPORAL.RETAIN. Returns false if there is no such rule. */
MUST_CHECK bool temporal_set_horizon(struct exec *x, struct bytes prefix, struct bytes index,
                                     int64_t horizon_ms);
/* Hides the history of one slot of this shard before that time. */
void temporal_raise_slot_horizon(struct shard *s, uint16_t slot, int64_t horizon_ms);
/* Returns true if this well-formed TEMPORAL_ENTRY is no older than the last entry of its key. */
bool temporal_may_append(const struct shard *s, const struct engine_record *u);

/* ---- for other engines */

/* A copy of what a key once held. It counts as work, so it evicts no key and refuses no write. */
struct past_value {
    struct record *record; /* NULL if there was none. */
    uint64_t tenant;
    int64_t work_bytes;
};
/* Gives a command the key's value at that time, for temporal_free(). Returns false after an error
 * reply. */
MUST_CHECK bool temporal_read(struct exec *x, struct bytes name, int64_t at_ms,
                              struct past_value *out);
void temporal_free(struct exec *x, struct past_value *v);

/* Checks that there is capacity for new rules with these prefixes. Returns false after an error
 * reply. */
MUST_CHECK bool temporal_rules_fit(struct exec *x, struct bytes scope, const struct bytes *prefixes,
                                   uint32_t count);
/* Sets and logs a rule of an index; retain_ms 0 removes it. */
void temporal_retain_for(struct exec *x, struct bytes index, struct bytes prefix,
                         int64_t retain_ms);
/* Removes the rules of a workspace, and so its history. */
void temporal_drop_scope(struct exec *x, struct bytes scope);
/* The earliest time at which all documents of the index are known. */
int64_t temporal_index_horizon(const struct shard *s, uint8_t db, struct bytes index);
/* Returns true, with an error in `why`, if at_ms is ambiguous because the clock was set. */
bool temporal_is_ambiguous(const struct shard *s, int64_t at_ms, struct buf *why);
/* Writes the error for a time that is before the retained history (the horizon). */
void temporal_explain_horizon(struct buf *why, int64_t at_ms, int64_t horizon_ms);
/* Returns a time that is no earlier than any recorded change. */
int64_t temporal_now_ms(const struct shard *s);

/* Returns a version number for the key's value at at_ms; equal versions mean equal values. 0 means
 * that the key has no history, so its value then was the current one. */
uint64_t temporal_version(const struct shard *s, const struct db_key *key, int64_t at_ms);
/* Gives the value at a time not before the horizon, or NULL if there was none. The caller frees it
 * and checks its expiry. Returns false if memory runs out, or the caller's allowance is spent.
 * It also fails at `until_ns` on the real monotonic clock, unless that is 0. */
MUST_CHECK bool temporal_copy(const struct shard *s, const struct db_key *key, int64_t at_ms,
                              uint64_t until_ns, struct record **out);
/* Removes the fields of a past value that had expired by at_ms. Returns false if the whole value
 * had expired. */
bool temporal_outlives(struct record *r, int64_t at_ms);
/* The callback of a SCAN-like iteration over the keys that have a history. */
typedef void temporal_each(void *ctx, const struct db_key *key);
uint64_t temporal_scan(const struct shard *s, uint8_t db, uint64_t cursor, temporal_each *each,
                       void *ctx);
/* Returns a counter that changes if a change dated at or before at_ms arrives after this call, as
 * can happen on a lagging replica. */
uint64_t temporal_watch_past(const struct shard *s, int64_t at_ms);
/* Returns a counter that changes when slots migrate in or out. */
uint64_t temporal_slots_version(const struct shard *s);

#endif
