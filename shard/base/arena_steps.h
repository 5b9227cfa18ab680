/* shard/base/arena_steps.h: arenas that outlast a request. A large one is freed in steps, so that its thread can do other work between them. */
#ifndef MOON_BASE_ARENA_STEPS_H
#define MOON_BASE_ARENA_STEPS_H

#include "shard/base/arena.h"

/* Returns the contents of the block that the next step frees, or NULL. */
void *arena_last_block(const struct arena *a, size_t *bytes_out);
/* Frees the block that arena_last_block() returns. Do not allocate from the arena until all its
 * blocks are freed. */
void arena_free_step(struct arena *a);

/* Gives an empty arena a first block of `bytes`, if that is less than the usual size. */
void arena_begin_small(struct arena *a, size_t bytes);
/* Like arena_init(), for an arena that serves all workspaces. None pays for the block that it keeps. */
void arena_init_shared(struct arena *a);
size_t arena_bytes(const struct arena *a);
/* Calls account_disown() for each block. */
void arena_disown(struct arena *a);

#endif
