/* shard/base/compact.h: moves blocks off mostly empty pages, so that those pages can be returned to
 * the kernel.
 *
 * The owner of a block calls a move function and stores the pointer that it returns, which is
 * unchanged if the block need not move. Under sanitizers every block moves, so that a stale copy of
 * the pointer is detected. Only the thread that works on the current slab set may call these
 * functions. */
#ifndef MOON_BASE_COMPACT_H
#define MOON_BASE_COMPACT_H

#include "shard/base/mem.h"

/* `bytes` is the size that was allocated. mem_move() takes blocks from mem_alloc() and its
 * variants, or NULL, and slab_move() blocks from slab_alloc(). */
MUST_CHECK void *mem_move(void *p, size_t bytes);
MUST_CHECK void *slab_move(void *p, size_t bytes);
/* slab_move() in two steps, for blocks that must stay readable while pointers to them are changed. The
 * first returns a copy, or NULL if the block stays. The second frees the original. */
MUST_CHECK void *slab_begin_move(void *p, size_t bytes);
void slab_end_move(void *p, size_t bytes);
/* Returns a copy of a block that should move, or NULL. The caller frees both, each in its own time. */
MUST_CHECK void *mem_copy_to_move(enum mem_tag tag, void *p, size_t bytes);
/* Returns false if slab_move() would surely leave that block alone. It does not read `p`, which may be any number. */
bool slab_may_move(const void *p, size_t bytes);
/* Call this before each compaction cycle. A thrifty cycle skips nearly full pages and size classes,
 * because emptying them takes many copies and frees little. */
void mem_begin_moves(bool thrifty);
/* Counts what this thread has moved so far. */
extern _Thread_local struct moved {
    uint64_t blocks, bytes, left_alone;
} mem_moved;

/* A compaction cycle over a slab set has three phases. Call slab_plan_step() until it returns
 * false, which picks the runs to empty. Then call slab_move() for all blocks. Then call
 * slab_finish_step() until it returns false; calling it earlier abandons the cycle. Each step looks
 * at up to 32 runs. */
bool slab_plan_step(void);
bool slab_finish_step(void);
/* Calls `each` for the next few blocks of the runs that the plan picked, including free blocks.
 * `each` may move the block. Repeat until it returns false. Another plan may then add further
 * runs. */
bool slab_sweep_step(void (*each)(void *ctx, void *block, size_t bytes), void *ctx);
/* The run that contains a block: `count` blocks of `bytes` each, of which `used` are allocated.
 * Under sanitizers there are no runs. */
struct slab_run {
    uint8_t *first;
    uint32_t count, used, bytes;
};
struct slab_run slab_run_of(const void *block);
/* Returns the next slab run that is in use, or false after the last. Call it only after
 * slab_sweep_step() has finished. */
bool slab_next_run(struct slab_run *out);
/* Starts emptying the run that contains `block`: until the next call, nothing is allocated from it,
 * and slab_move() moves its blocks out. With NULL it only ends the previous call's effect. */
void slab_vacate(const void *block);
/* Returns some pages that hold no block to the kernel. Returns true if there are more. */
bool slab_release_step(void);

/* The resident memory that is not backed by files, and how much of it is unused. A sanitizer build
 * always reports one wasted byte. */
struct resident {
    uint64_t bytes, wasted;
};
struct resident mem_resident(void);
/* Asks a background thread to return the heap's free pages to the kernel now, instead of within a
 * second. Requires mem_background(). */
void mem_release_soon(void);

#endif
