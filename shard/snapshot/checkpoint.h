/* shard/snapshot/checkpoint.h: one shard's share of a node's checkpoint. A task writes all its
 * keys, as they were at one moment, to a separate log (journal/checkpoint.h), in slices. It runs on
 * the thread that works on the shard.
 *
 *     snap_checkpoint_begin(c, cp)   while all shards are paused, right after journal_end_iteration()
 *       … the task runs …            a key that is about to change is saved first (db/walk.c)
 *     c->over(c, rc)                 the log is on disk, or rc is the error; the next one may begin */
#ifndef MOON_SNAPSHOT_CHECKPOINT_H
#define MOON_SNAPSHOT_CHECKPOINT_H

#include "shard/exec/shard.h"
#include "shard/journal/checkpoint.h"
#include "shard/snapshot/effects.h"

/* The caller owns this struct, and keeps it for as long as the shard lives. */
struct snap_checkpoint {
    struct shard *shard;
    /* Called by the task when this shard's checkpoint has ended and nothing is in flight. `rc` is
     * RC_OK if it is complete, RC_CLOSED if it was abandoned, or another error. */
    void (*over)(struct snap_checkpoint *c, enum rc rc);
    const atomic_bool *stops; /* The checkpoint gives up soon after any thread sets this. */
    /* Returns true if the checkpoint may pause for the shard's clients (pace.h). */
    bool (*has_time)(void);

    struct journal_checkpoint *cp;
    struct journal *log; /* NULL unless a checkpoint is running */
    struct task task;
    struct timer tick; /* armed while the checkpoint waits for the disk */
    struct snap_effects walk;
    bool walked, gives_up;
    struct snap_pace pace;
    /* The end of the checkpoint's log at the start, and when it was last written. */
    uint64_t first_lsn, sent_lsn;
};
/* The caller must have set `shard`, `over`, `stops` and `has_time`. */
void snap_checkpoint_init(struct snap_checkpoint *c);
void snap_checkpoint_begin(struct snap_checkpoint *c, struct journal_checkpoint *cp);

#endif
