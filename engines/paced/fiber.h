/* engines/paced/fiber.h: a fiber (coroutine) runs a function on its own stack, so that the function
 * can be suspended and resumed. */
#ifndef MOON_PACED_FIBER_H
#define MOON_PACED_FIBER_H

#include <stdbool.h>
#include <stddef.h>

struct fiber;

/* `main` starts at the first resume and never returns. Returns NULL if memory runs out. The stack is
 * enough for any graph query. Near a limit on address space, it has only the `bytes` that are needed. */
struct fiber *fiber_new(void (*main)(void *arg), void *arg, size_t bytes);
#define FIBER_THREAD_BYTES ((size_t)8 << 20) /* Enough for whatever can run on a shard's thread. */
/* False if a limit on address space has so little room that one more such fiber might be among the last. */
bool fiber_has_spare(size_t bytes);
/* True if the stack is enough for a need of `bytes`. */
bool fiber_suffices(const struct fiber *f, size_t bytes);
/* Like fiber_new(), with a stack that is enough for a script. */
struct fiber *fiber_new_small(void (*main)(void *arg), void *arg);
/* False if a limit on address space has no room for so many more of those. */
bool fiber_has_room_for_small(size_t more);
/* False if an idle fiber should be freed, because a limit on address space leaves little room. */
bool fiber_may_idle(void);
/* Returns about how much of the stack is resident. It takes a system call. */
size_t fiber_touched_bytes(struct fiber *f);
/* Frees the fiber without unwinding its stack. */
void fiber_free(struct fiber *f);
/* Runs the fiber until it calls fiber_suspend(). */
void fiber_resume(struct fiber *f);
void fiber_suspend(struct fiber *f);

#endif
