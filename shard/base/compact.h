/* shard/base/compact.h: moving blocks off pages that are mostly empty, so that those go back to the kernel.
 *
 * The owner of a block calls a move function and stores the pointer that it returns. That is the same pointer if the block lies
 * well. Under sanitizers every block moves, so that a pointer which was kept elsewhere is noticed. All of this is for the thread
 * that works on the current slab set. */
#ifndef MOON_BASE_COMPACT_H
#define MOON_BASE_COMPACT_H

#include "shard/base/mem.h"

/* `bytes` as allocated: by mem_alloc() and its like; by slab_alloc(). */
MUST_CHECK void *mem_move(void *p, size_t bytes);
MUST_CHECK void *slab_move(void *p, size_t bytes);
/* For a block that others must find while it moves: true if it should. The caller then allocates, copies and frees. */
bool slab_should_move(const void *p, size_t bytes);
/* Returns false if slab_move() would surely leave that block alone. It does not read `p`, which may be any number. */
bool slab_may_move(const void *p, size_t bytes);
/* Call it before each cycle. A thrifty cycle leaves nearly full pages and size classes alone, because emptying those costs many
 * copies for little. */
void mem_begin_moves(bool thrifty);
/* Counts what this thread has moved so far. */
extern _Thread_local struct moved {
    uint64_t blocks, bytes, left_alone;
} mem_moved;

/* A cycle over a slab set: call the first until it says false, which picks the runs to be emptied; then slab_move() for all
 * blocks; then the second until it says false. Each call looks at up to 32 runs. The second may come at any time, to give up. */
bool slab_plan_step(void);
bool slab_finish_step(void);
/* After a plan, until it says false: shows a few blocks of the picked runs, one run after the other, free blocks too. `each` may
 * move the block. Afterwards another plan may add further runs. */
bool slab_sweep_step(void (*each)(void *ctx, void *block, size_t bytes), void *ctx);
/* The run that contains a block: `count` blocks of `bytes` each, of which `used` are allocated.
 * Under sanitizers there are no runs. */
struct slab_run {
    uint8_t *first;
    uint32_t count, used, bytes;
};
struct slab_run slab_run_of(const void *block);
/* After a sweep, until it says false: shows each run that is in use. */
bool slab_next_run(struct slab_run *out);
/* Until the next call, the run of that block gets no new blocks, and slab_move() moves its own. `block` may be NULL. */
void slab_vacate(const void *block);
/* Returns some pages that hold no block to the kernel. Returns true if there are more. */
bool slab_release_step(void);

/* Resident bytes that are not of files, and how many of them hold nothing. A sanitizer's build always says that one byte does. */
struct resident {
    uint64_t bytes, wasted;
};
struct resident mem_resident(void);
/* Has another thread give the heap's free pages back now, instead of within a second. It needs mem_background(). */
void mem_release_soon(void);

#endif
