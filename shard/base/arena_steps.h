/* shard/base/arena_steps.h: frees a large arena in steps, so that its thread can do other work between them. */
#ifndef MOON_BASE_ARENA_STEPS_H
#define MOON_BASE_ARENA_STEPS_H

#include "shard/base/arena.h"

/* Frees one block, and returns true if there are more. Nothing may be allocated until it is false. */
bool arena_free_step(struct arena *a);

#endif
