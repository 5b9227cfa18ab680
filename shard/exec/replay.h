/* shard/exec/replay.h: applies another shard's WAL records to a shard that is serving, as on a
 * replica. These functions run on the thread that holds the shard, within a loop iteration. */
#ifndef MOON_EXEC_REPLAY_H
#define MOON_EXEC_REPLAY_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/journal/journal.h"

struct db_key;
struct journal_record_raw;
struct record;
struct shard;
struct shard_replay;

/* Applies a WAL record as if it were a command. It is logged here and counted, and watchers and
 * subscribers are notified. Call shard_serve_waiters() afterwards, as after shard_run(). Its
 * acknowledgement must wait for s->commit_lsn. The source decided all times, so a replica never
 * expires keys on its own. maxmemory does not refuse a record.
 *
 * Pass a record about all slots (JOURNAL_SLOT_ALL) to every shard, and each applies its share.
 * Apply the records of an atomic group between shard_tx_begin() and shard_tx_end(). Call
 * shard_may_run() for the whole group first, because records inside it never return RC_AGAIN.
 *
 *   RC_AGAIN           Its key is locked. Try again later.
 *   RC_NOSPACE, RC_IO  The WAL refuses writes.
 *   RC_NOMEM           Memory ran out.
 *   RC_INVALID         Its slot belongs to another shard.
 *   RC_UNSUPPORTED     A newer version wrote it.
 *   RC_CORRUPT         Its command fails here, so this shard has diverged from the source.
 *
 * With the last two, `why` has the details, and nothing was changed. */
MUST_CHECK enum rc shard_apply(struct shard *s, const struct journal_record *u, struct buf *why);

/* Returns false if applying the record would block on an offloaded value of this shard, and starts
 * reading that value. Ask again in a millisecond. `is_next` says that no earlier transaction waits. */
bool shard_prefetch_for(struct shard *s, const struct journal_record_raw *u, bool is_next);

/* Returns true if a replica should first free what it has deleted, which its primary may have done long
 * before the next record, or take working memory back from workspaces. The caller keeps *since_ms, by which the wait is limited, unless
 * the process has no memory left at all. */
bool shard_awaits_freeing(const struct shard *s, uint64_t *since_ms);

/* Replays one WAL record as recovery does, without logging it. Returns false if its command
 * fails. */
MUST_CHECK bool shard_run_record(struct shard *s, struct journal_record u);
/* Like shard_apply(), for a record about one key. The caller has exclusive use of the shard and
 * has called shard_admit(). The record is not counted as a command. Returns false if its command
 * fails. */
MUST_CHECK bool shard_apply_admitted(struct shard *s, struct journal_record u);

/* Installs a filter for recovery: `takes` sees each record first, and a record for which it returns
 * true is not replayed. */
void shard_replay_divert(struct shard_replay *p,
                         bool (*takes)(void *ctx, const struct journal_record *u), void *ctx);
/* Sets journal_replay_opts.gathered, which gets the context of shard_replay_divert(). */
typedef void replay_gathered(void *ctx, const struct journal_record *u, size_t bytes);
void shard_replay_on_gathered(struct shard_replay *p, replay_gathered *gathered);

/* A fast path for loading a snapshot. Applies up to `max` encoded WAL records
 * (shard/journal/record.h), and stops at the first that is not a plain SET of a new key. It
 * skips other shards' records. Returns the bytes consumed. Call it inside shard_tx_begin(). */
size_t shard_load_strings(struct shard *s, struct bytes records, uint32_t max);

/* Stores a value that this thread has built, as if a command had written it. It takes ownership
 * of r, unless the WAL refuses the write (RC_NOSPACE, RC_IO). */
MUST_CHECK enum rc shard_put(struct shard *s, const struct db_key *key, struct record *r);
/* The same inside an admitted transaction. Returns false only if the allocator fails. */
MUST_CHECK bool shard_put_admitted(struct shard *s, const struct db_key *key, struct record *r);

/* `moved` is called when more of the WAL is safe to read. It runs on the thread that holds the
 * shard, in the middle of other work, so it should only call task_wake() and leave the reading to a
 * later iteration. */
struct log_listener {
    struct log_listener *next;
    void (*moved)(void *ctx);
    void *ctx;
};
void shard_on_log(struct shard *s, struct log_listener *l);
void shard_off_log(struct shard *s, struct log_listener *l);
COLD void shard_notify_listeners(const struct shard *s);

#endif
