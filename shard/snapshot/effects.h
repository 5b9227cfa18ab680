/* shard/snapshot/effects.h: turns a shard's keys, as they were at one moment, into the effects that
 * would create them. A checkpoint holds these effects, and a new replica receives them. It runs on
 * the thread that works on the shard, one walk at a time. */
#ifndef MOON_SNAPSHOT_EFFECTS_H
#define MOON_SNAPSHOT_EFFECTS_H

#include "shard/exec/tap.h"
#include "shard/snapshot/walk.h"

struct snap_effects {
    struct shard *shard;
    /* Receives the effects. It is called from the walk's steps, and also inside a command that is
     * about to change a key. */
    struct shard_tap out;
    const uint64_t *slots; /* a bitmap of the wanted slots, or NULL for all slots */
    bool with_engines;     /* Whether engines_save() is called too. */

    struct snap_walk walk;
    struct shard_tap in;  /* Takes the walk's effects, for `out` or for the spill. */
    uint64_t burst_bytes; /* What `out` has got since the last step began. */
    struct spill *spill;  /* The effects that wait outside memory, or NULL. */
    uint64_t claim_bytes; /* The memory that it has claimed for copies of a large element. */
    struct timer rest;    /* It is armed while the walk waits for the claims of others. */
    enum rc rc;           /* The error that has lost effects. */
    /* the keys saved so far and the keys at the start, which other threads read with stat_get() */
    uint64_t keys, keys_total;
};
/* Starts the walk. Call it while all shards are paused, after setting the fields above `walk`. */
void snap_effects_begin(struct snap_effects *c);
/* Saves the engines' definitions. Call it after snap_effects_begin(), in the same pause. */
void snap_effects_restate(struct snap_effects *c);
/* Returns how much output may wait for the receiver before the walk pauses. That is `most`, but near
 * the limit of the process all shards together take a quarter of what is left. It is 0 while the walk
 * rests, and a timer then wakes the thread. */
uint64_t snap_effects_ahead_bytes(const struct snap_effects *c, uint64_t most);
/* Call it when less than that waits. Returns true if there is more to do.
 * If it sets `rc`, the caller must discard the output and give up. */
bool snap_effects_step(struct snap_effects *c, uint32_t budget_us);
void snap_effects_give_up(struct snap_effects *c);

#endif
