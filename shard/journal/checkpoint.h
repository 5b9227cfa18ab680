/* shard/journal/checkpoint.h: checkpoints of the WAL. A checkpoint holds all keys as of one
 * moment, written as WAL records into logs of its own, one per shard. Together with the WAL from
 * that moment on it restores the node, so older files can be deleted.
 *
 *   journal_checkpoint_begin(set, &cp)                   one thread, all shards paused
 *   k = journal_checkpoint_log(cp, j, …)                 the same thread, for each log j
 *   journal_append(k, …), journal_checkpoint_write(k)    each shard, in its event loop
 *   journal_checkpoint_close(cp, k, …)                   each shard, until it is not RC_AGAIN
 *   journal_checkpoint_commit(cp, io, …)                 any thread; blocks; takes effect here */
#ifndef MOON_JOURNAL_CHECKPOINT_H
#define MOON_JOURNAL_CHECKPOINT_H

#include "shard/base/slot.h"
#include "shard/journal/journal.h"

struct journal_checkpoint;

/* Begins a checkpoint. Only one may exist at a time. Returns RC_NOMEM, or RC_TOOBIG if the
 * generation numbers are used up. */
MUST_CHECK enum rc journal_checkpoint_begin(struct journal_set *set,
                                            struct journal_checkpoint **out);
/* Creates the checkpoint's log for the shard of `j`. Call it after journal_end_iteration(j): the
 * checkpoint replaces everything appended to `j` so far. Nothing is written yet. */
struct journal *journal_checkpoint_log(struct journal_checkpoint *cp, const struct journal *j,
                                       struct io *io, struct timer_wheel *timers);

/* Makes journal_behind(j) also apply backpressure while the checkpoint log `k` is behind,
 * because each write may first have to save a key into `k`. Pass NULL to end this. */
void journal_beside(struct journal *j, const struct journal *k);

/* Starts writing everything appended to `k`, without waiting. Returns the number of bytes not
 * yet handed to the kernel. */
uint64_t journal_checkpoint_write(struct journal *k, int64_t wall_us);
/* Finishes the checkpoint log `k`. RC_AGAIN means call again in a few milliseconds. Any other
 * result frees `k`: RC_OK if all of it is on disk, otherwise the error. Set `give_up` if keys
 * are missing; the result is then never RC_OK. */
MUST_CHECK enum rc journal_checkpoint_close(struct journal_checkpoint *cp, struct journal *k,
                                            bool give_up);
/* Returns the write error that forces the caller to abandon the checkpoint, or RC_OK. */
enum rc journal_checkpoint_fault(const struct journal *k);

struct journal_checkpoint_stats {
    uint64_t bytes; /* Total size of the checkpoint's logs. */
    /* Files deleted by the commit. A file that a reader still holds is deleted by a later
     * checkpoint. */
    uint32_t files_removed;
};
/* Commits the checkpoint, after all its logs were closed with RC_OK: replaces the manifest, then
 * deletes the files that are no longer needed. After a failure the previous state is still
 * valid. Frees `cp`. */
MUST_CHECK enum rc journal_checkpoint_commit(struct journal_checkpoint *cp, struct io *io,
                                             struct journal_checkpoint_stats *out, struct buf *why);
/* Abandons the checkpoint instead of committing it: deletes its files and frees `cp`. */
void journal_checkpoint_drop(struct journal_checkpoint *cp, struct io *io);

/* journal_set_keep() retains WAL files that precede a checkpoint for `seconds` after their last
 * modification, for point-in-time recovery (copy.h). journal_set_prune() deletes the files whose
 * retention has ended, and blocks. Neither may be called during a checkpoint commit. */
void journal_set_keep(struct journal_set *set, uint32_t seconds);
void journal_set_prune(struct journal_set *set, struct io *io);

/* ---- Switching the WAL on in a node that already has data. The new WAL becomes valid with its
 * first checkpoint, which is taken at the position where the WAL begins. Until then a restart
 * finds the directory's previous contents. */

/* Used instead of journal_set_start() when the WAL is switched on at run time. */
MUST_CHECK enum rc journal_set_start_beside(struct journal_set *set, struct buf *why);
/* journal_open_beside() is like journal_open(), but it neither waits nor fails: records stay in
 * memory until a segment is ready. It takes ownership of `dir_fd`, which comes from
 * journal_dir_open(). Any thread may call it while the shard is paused. */
int journal_dir_open(const struct journal_set *set); /* Returns a descriptor or -errno. */
struct journal *journal_open_beside(struct journal_set *set, uint32_t log, struct io *io,
                                    struct timer_wheel *timers, const struct journal_events *events,
                                    int dir_fd);

/* ---- Switching the WAL off in a running node. */

/* Closes a log that is no longer appended to or read. RC_AGAIN means call again in a few
 * milliseconds. RC_OK means that `j` is freed, and its data is on disk or cannot be written. */
MUST_CHECK enum rc journal_switch_off(struct journal *j);
/* Discards the whole WAL and deletes its files, once every log is switched off. If the manifest
 * cannot be replaced, the WAL stays valid. Blocks. */
MUST_CHECK enum rc journal_set_drop(struct journal_set *set, struct io *io, struct buf *why);

/* Returns the size of the checkpoint that the set was opened with. journal_set_bytes() includes
 * it. */
uint64_t journal_checkpoint_bytes(const struct journal_set *set);
/* Returns true if the WAL begins with a checkpoint, even one without keys. Call it between
 * journal_set_open() and journal_set_start(). */
bool journal_has_checkpoint(const struct journal_set *set);
/* Returns the hash tag rules under which the WAL was written. A checkpoint records the rules in
 * force at its start. */
struct tag_rules journal_tag_rules(struct journal_set *set);

#endif
