/* shard/snapshot/checkpoint.h: a shard's part in a checkpoint of its node: all its keys as they were at one moment, into a
 * log of their own (journal/checkpoint.h), by a task in slices. On the thread that works on the shard.
 *
 *     snap_checkpoint_begin(c, cp)     while no shard works, right after journal_end_iteration()
 *       … the task runs …              a key that is about to change is saved before (db/walk.c)
 *     c->over(c, rc)                   its log is on disk, or why it is not; then the next may begin */
#ifndef MOON_SNAPSHOT_CHECKPOINT_H
#define MOON_SNAPSHOT_CHECKPOINT_H

#include "shard/exec/shard.h"
#include "shard/journal/checkpoint.h"
#include "shard/snapshot/effects.h"

/* The caller owns this struct, and keeps it for as long as the shard lives. */
struct snap_checkpoint {
    struct shard *shard;
    /* From the task: nothing of it is under way any more. rc: its part is whole; or why not (RC_CLOSED: given up). */
    void (*over)(struct snap_checkpoint *c, enum rc rc);
    const atomic_bool *stops; /* The checkpoint gives up soon after any thread sets this. */

    struct journal_checkpoint *cp;
    struct journal *log; /* NULL unless a checkpoint is running */
    struct task task;
    struct timer tick; /* armed while the checkpoint waits for the disk */
    struct snap_effects walk;
    bool walked, gives_up;
    /* Pacing. The shard's commands are counted in windows of time. */
    uint64_t window_ms, window_commands, first_lsn, first_wal_lsn;
    bool is_serving;
};
/* The caller must have set `shard`, `over` and `stops`. */
void snap_checkpoint_init(struct snap_checkpoint *c);
void snap_checkpoint_begin(struct snap_checkpoint *c, struct journal_checkpoint *cp);

#endif
