/* shard/exec/replay.h: a shard that serves as a copy of another: units of that one's log run here. On the thread that works
 * on the shard, inside a pass. */
#ifndef MOON_EXEC_REPLAY_H
#define MOON_EXEC_REPLAY_H

#include "shard/base/buf.h"
#include "shard/base/rc.h"
#include "shard/journal/journal.h"

struct db_key;
struct record;
struct shard;

/* Runs the unit as a command would be run: logged here, told to watchers, to who waits for the key (then
 * shard_serve_waiters() as after shard_run()), to subscribers and statistics; s->gate_lsn is what its confirmation waits
 * for. Times were decided where it was logged, so a copy expires nothing by itself. maxmemory does not refuse it.
 *
 * One about all slots (JOURNAL_SLOT_ALL) goes to every shard, which takes what is its own. Units that are joined belong
 * between one shard_tx_begin() and shard_tx_end(): ask shard_may_run() for all of them first, in there none is told
 * to wait.
 *
 * RC_AGAIN: its key is locked: later again. RC_NOSPACE, RC_IO: the log takes nothing. RC_NOMEM.
 * RC_INVALID: another shard's slot. RC_UNSUPPORTED: a newer version wrote it. RC_CORRUPT: its command refuses it: this is
 * no copy of where it was logged. The last two say why; nothing was changed. */
MUST_CHECK enum rc shard_apply(struct shard *s, const struct journal_unit *u, struct buf *why);

/* Runs one unit as at a start: nothing is logged. False: its command refuses it. */
MUST_CHECK bool shard_run_unit(struct shard *s, struct journal_unit u);
/* shard_apply() of a unit about one key, for a caller who has the shard to itself and has asked shard_admit(). It is not counted as a
 * command. False: its command refused it. */
MUST_CHECK bool shard_apply_admitted(struct shard *s, struct journal_unit u);

/* The bulk of a snapshot, quicker than by shard_apply(): of encoded units (journal/record.h), at most `max` as long as they
 * are plain SETs of new keys; those of other shards are passed over. Returns the bytes that are done. Inside shard_tx_begin(). */
size_t shard_load_strings(struct shard *s, struct bytes units, uint32_t max);

/* A value that was built elsewhere, by this thread: it becomes the key's, as if a command had written it. RC_NOSPACE,
 * RC_IO: as above, and r is still the caller's; else it is taken. */
MUST_CHECK enum rc shard_put(struct shard *s, const struct db_key *key, struct record *r);

/* Called when the WAL is safe further on, by
 * whoever works on the shard, in the midst of it: only note it (task_wake()), and read in a later turn. */
struct log_listener {
    struct log_listener *next;
    void (*moved)(void *ctx);
    void *ctx;
};
void shard_on_log(struct shard *s, struct log_listener *l);
void shard_off_log(struct shard *s, struct log_listener *l);
COLD void shard_tell_listeners(const struct shard *s);

#endif
