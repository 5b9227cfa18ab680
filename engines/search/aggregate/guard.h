/* engines/search/aggregate/guard.h: the limits of one aggregation on one thread: the memory budget, its time, and QUERY KILL.
 *
 * All its memory lies in arenas that report to the guard. So a step that passes a limit is simply left by a long jump, and
 * freeing the arenas is all the clean-up. Code under guard_run() must own no other memory while it allocates from these arenas. */
#ifndef MOON_SEARCH_AGGREGATE_GUARD_H
#define MOON_SEARCH_AGGREGATE_GUARD_H

#include <setjmp.h>

#include "shard/base/arena.h"
#include "shard/base/budget.h"
#include "shard/base/buf.h"

struct guard {
    struct arena_meter meter;
    struct work_memory memory;
    struct buf scratch; /* A buffer for short-lived use. */
    jmp_buf *exit;      /* It is NULL outside guard_run(). */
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
/* Between the two calls a passed limit is only noted, for code that owns memory of its own. */
jmp_buf *guard_suspend(struct guard *g);
void guard_resume(struct guard *g, jmp_buf *exit);

/* These find the guard by one of its arenas, and do nothing for an arena without one. */
struct guard *guard_of(const struct arena *arena);
/* Reports one small step: it calls pace(), and checks the limits from time to time. It must not be
 * called from a comparison of qsort(). */
void guard_step(const struct arena *arena);
/* True if freeing the guard's arenas takes longer than a slice. */
bool guard_holds_much(const struct guard *g);
/* These two call pace() as they go. The second copies `bytes`, and zeroes them if `from` is NULL. */
void guard_empty(struct arena *arena);
void *guard_copy(struct arena *arena, const void *from, size_t bytes, size_t room);
/* The work is about to take so many bytes outside of its arenas. */
void guard_expect(const struct arena *arena, size_t bytes);

#endif
