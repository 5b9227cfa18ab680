/* engines/search/aggregate/guard.h: enforces the limits of one aggregation on one thread: the
 * memory budget, the timeout, and QUERY KILL.
 *
 * All memory of the aggregation is in arenas that report to the guard. So work that exceeds a limit
 * is simply aborted with longjmp(), and freeing the arenas is all the clean-up. Code under
 * guard_run() must own no other memory while it allocates from these arenas. */
#ifndef MOON_SEARCH_AGGREGATE_GUARD_H
#define MOON_SEARCH_AGGREGATE_GUARD_H

#include <setjmp.h>

#include "shard/base/arena.h"
#include "shard/base/buf.h"
#include "shard/base/memory/budget.h"

struct guard {
    struct arena_meter meter;
    struct work_memory memory;
    struct buf scratch; /* A buffer for short-lived use. */
    jmp_buf *exit;      /* The longjmp() target. NULL outside guard_run(). */
    const char *why;    /* The error, once a limit was exceeded. */
    uint64_t end_ns;    /* 0 means no time limit. */
    uint32_t steps;
};
void guard_init(struct guard *g, struct bytes index);
void guard_free(struct guard *g);
void guard_set_timeout(struct guard *g, uint32_t ms);
/* Runs the work. If it returns false, g->why says why the work was aborted or not begun. */
bool guard_run(struct guard *g, void (*work)(void *arg), void *arg);

/* Aborts the work with this error. */
void guard_fail(struct guard *g, const char *why);
/* Between guard_suspend() and guard_resume(), an exceeded limit is recorded but does not abort the
 * work. Use them around code that owns memory outside the arenas. */
jmp_buf *guard_suspend(struct guard *g);
void guard_resume(struct guard *g, jmp_buf *exit);

/* The functions below find the guard through one of its arenas. They do nothing for an arena that
 * has no guard. */
struct guard *guard_of(const struct arena *arena);
/* Reports one small step: it calls pace(), and checks the limits from time to time. It must not be
 * called from a comparison of qsort(). */
void guard_step(const struct arena *arena);
/* True if freeing the guard's arenas takes longer than a slice. */
bool guard_holds_much(const struct guard *g);
/* guard_empty() frees an arena's blocks. guard_copy() allocates `room` bytes and copies `bytes`
 * into them, or zeroes that many if `from` is NULL. Both call pace() regularly. */
void guard_empty(struct arena *arena);
void *guard_copy(struct arena *arena, const void *from, size_t bytes, size_t room);
/* Tells the guard that the work is about to allocate `bytes` outside its arenas. */
void guard_expect(const struct arena *arena, size_t bytes);

#endif
