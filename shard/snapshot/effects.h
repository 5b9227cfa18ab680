/* shard/snapshot/effects.h: a shard's keys as they were at one moment, as the effects that would make them: what a
 * checkpoint holds and a new replica is sent. On the thread that works on the shard; one walk at a time. */
#ifndef MOON_SNAPSHOT_EFFECTS_H
#define MOON_SNAPSHOT_EFFECTS_H

#include "shard/exec/shard.h"
#include "shard/exec/tap.h"

struct snap_held;
struct snap_effects {
    struct shard *shard;
    struct shard_tap out;  /* told in steps, and inside a command that is about to change a key */
    const uint64_t *slots; /* bits of those that are wanted; NULL: all */
    bool with_engines;     /* engines_save() is told too */

    struct snap_held *held;
    uint32_t held_count;
    uint64_t keys, keys_total; /* saved, and there at the begin; others read them with stat_get() */
};
/* While no shard works. shard, out and slots are set. */
void snap_effects_begin(struct snap_effects *c);
MUST_CHECK bool snap_effects_step(struct snap_effects *c, uint32_t budget_us); /* true: more */
/* Nothing more is told. The steps must still be taken to their end. */
void snap_effects_give_up(struct snap_effects *c);

#endif
