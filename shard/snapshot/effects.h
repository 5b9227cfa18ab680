/* shard/snapshot/effects.h: a shard's keys as they were at one moment, as the effects that would make them: what a
 * checkpoint holds and a new replica is sent. On the thread that works on the shard; one walk at a time. */
#ifndef MOON_SNAPSHOT_EFFECTS_H
#define MOON_SNAPSHOT_EFFECTS_H

#include "shard/exec/tap.h"
#include "shard/snapshot/walk.h"

struct snap_effects {
    struct shard *shard;
    /* It gets the effects in steps, and also inside a command that is about to change a key. */
    struct shard_tap out;
    const uint64_t *slots; /* a bitmap of the wanted slots, or NULL for all slots */
    bool with_engines;     /* Whether engines_save() is called too. */

    struct snap_walk walk;
    /* the keys saved so far and the keys at the start, which other threads read with stat_get() */
    uint64_t keys, keys_total;
};
/* Starts while no shard works; the fields above `walk` are set. */
void snap_effects_begin(struct snap_effects *c);
#define snap_effects_step(c, budget_us) snap_walk_step(&(c)->walk, budget_us)
#define snap_effects_give_up(c) snap_walk_give_up(&(c)->walk)

#endif
