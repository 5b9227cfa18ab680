/* shard/snapshot/effects.h: a shard's keys as they were at one moment, as the effects that would make them: what a
 * checkpoint holds and a new replica is sent. On the thread that works on the shard; one walk at a time. */
#ifndef MOON_SNAPSHOT_EFFECTS_H
#define MOON_SNAPSHOT_EFFECTS_H

#include "shard/exec/tap.h"
#include "shard/snapshot/walk.h"

struct snap_effects {
    struct shard *shard;
    struct shard_tap out;  /* told in steps, and inside a command that is about to change a key */
    const uint64_t *slots; /* bits of those that are wanted; NULL: all */
    bool with_engines;     /* engines_save() is told too */

    struct snap_walk walk;
    uint64_t keys, keys_total; /* saved, and there at the begin; others read them with stat_get() */
};
/* Starts while no shard works; the fields above `walk` are set. */
void snap_effects_begin(struct snap_effects *c);
#define snap_effects_step(c, budget_us) snap_walk_step(&(c)->walk, budget_us)
#define snap_effects_give_up(c) snap_walk_give_up(&(c)->walk)

#endif
