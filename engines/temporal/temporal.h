/* engines/temporal/temporal.h: the past values of keys, for the node and other engines. All calls are made by the thread that
 * works on the shard. Times are Unix milliseconds. */
#ifndef MOON_ENGINES_TEMPORAL_H
#define MOON_ENGINES_TEMPORAL_H

#include "shard/engine.h"

#define TEMPORAL_RETAIN_MS_MAX (INT64_C(100) * 366 * 86400 * 1000)
/* Reads the arguments of TEMPORAL.RETAIN. Returns NULL or the error. */
const char *temporal_retain_fault(struct bytes prefix, struct bytes ms, int64_t *ms_out);
#define ERR_AS_OF "ERR AS_OF takes a Unix time in milliseconds, as TEMPORAL.SNAPSHOT_AT returns it"

enum temporal_record { /* See docs/internals/formats/temporal.md. */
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

/* Returns true if there are rules, or history is left. */
bool temporal_is_on(const struct shard *s);
bool temporal_records(const struct shard *s, const struct db_key *key);
/* The data is loaded: changes are recorded from now on. */
void temporal_start(struct shard *s);
/* Call it before the WAL is replayed once more, and temporal_start() afterwards. */
void temporal_reset(struct shard *s);
/* A replica records nothing: it receives its primary's history. Any thread. */
void temporal_set_replica(bool replica);

/* ---- for migrations, on a primary */

enum temporal_slot {
    TEMPORAL_FOREIGN,
    TEMPORAL_OURS,
    TEMPORAL_STAGED,    /* An atomic migration is copying it here. */
    TEMPORAL_IMPORTING, /* Its keys arrive one by one. */
    TEMPORAL_PURGED,    /* Its keys are being dropped. */
};
/* Call it whenever the state of a slot may have changed. */
void temporal_follow_slots(struct shard *s,
                           enum temporal_slot (*state_of)(const void *ctx, uint16_t slot),
                           const void *ctx);
/* Around changes that only copy or drop the keys of another owner: they are not recorded. */
void temporal_pause(struct shard *s, bool on);
/* A WAL record of the source's temporal engine: a rule, or one about a slot of this shard. */
MUST_CHECK enum rc temporal_import(struct shard *s, const struct engine_record *u);
/* Drops some history of these slots. Returns true to be called again. */
bool temporal_purge_step(struct shard *s, const bool *slots);

/* ---- for a restore */

/* Lets a rule have history from that time on; index.data is NULL for a rule of TEMPORAL.RETAIN.
 * Returns false if there is no such rule. */
MUST_CHECK bool temporal_set_horizon(struct exec *x, struct bytes prefix, struct bytes index,
                                     int64_t horizon_ms);
/* Hides the history of one slot of this shard before that time. */
void temporal_raise_slot_horizon(struct shard *s, uint16_t slot, int64_t horizon_ms);
/* Returns true if this well-formed TEMPORAL_ENTRY is no older than the last entry of its key. */
bool temporal_may_append(const struct shard *s, const struct engine_record *u);

/* ---- for other engines */

/* Gives a command a copy of what the key held at that time, or NULL; exec_free_record() frees it.
 * Returns false after an error reply. */
MUST_CHECK bool temporal_read(struct exec *x, struct bytes name, int64_t at_ms,
                              struct record **out);

/* Checks that new rules with these prefixes fit. Returns false after an error reply. */
MUST_CHECK bool temporal_rules_fit(struct exec *x, struct bytes scope, const struct bytes *prefixes,
                                   uint32_t count);
/* Sets and logs a rule of an index; retain_ms 0 removes it. */
void temporal_retain_for(struct exec *x, struct bytes index, struct bytes prefix,
                         int64_t retain_ms);
/* Removes the rules of a workspace, and so its history. */
void temporal_drop_scope(struct exec *x, struct bytes scope);
/* The earliest time at which all documents of the index are known. */
int64_t temporal_index_horizon(const struct shard *s, uint8_t db, struct bytes index);
/* Returns true, and the error, if a step of the clock has left it open which moment that time names. */
bool temporal_is_ambiguous(const struct shard *s, int64_t at_ms, struct buf *why);
/* The error for a time before a horizon. */
void temporal_explain_horizon(struct buf *why, int64_t at_ms, int64_t horizon_ms);
int64_t temporal_now_ms(const struct shard *s); /* No change has a later time than this. */

/* Equal versions mean equal values. 0 means that the key has no history, so it was as it is now. */
uint64_t temporal_version(const struct shard *s, const struct db_key *key, int64_t at_ms);
/* Gives the value at a time not before the horizon, or NULL if there was none. The caller frees it
 * and checks its expiry. Returns false if memory runs out. */
MUST_CHECK bool temporal_copy(const struct shard *s, const struct db_key *key, int64_t at_ms,
                              struct record **out);
/* Drops the fields of a copy that had expired by then. Returns false if the whole value had. */
bool temporal_outlives(struct record *r, int64_t at_ms);
/* As SCAN, over the keys that have a history. */
typedef void temporal_each(void *ctx, const struct db_key *key);
uint64_t temporal_scan(const struct shard *s, uint8_t db, uint64_t cursor, temporal_each *each,
                       void *ctx);
/* A number that changes if a change at or before at_ms arrives after this call, as on a replica that lags. */
uint64_t temporal_watch_past(const struct shard *s, int64_t at_ms);
uint64_t temporal_slots_version(const struct shard *s); /* It changes when slots arrive or leave. */

#endif
