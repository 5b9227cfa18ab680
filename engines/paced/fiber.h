/* engines/paced/fiber.h: a stack of its own for a function, which can then be left in the middle and resumed. */
#ifndef MOON_PACED_FIBER_H
#define MOON_PACED_FIBER_H

struct fiber;

/* `main` starts at the first resume and never returns. Returns NULL if memory runs out. */
struct fiber *fiber_new(void (*main)(void *arg), void *arg);
/* Whatever is on its stack is dropped. */
void fiber_free(struct fiber *f);
/* Runs it until it calls fiber_suspend(). */
void fiber_resume(struct fiber *f);
void fiber_suspend(struct fiber *f);

#endif
