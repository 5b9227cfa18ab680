/* shard/rt/timer.h: hierarchical timer wheel in milliseconds of the reactor's monotonic clock. Not thread-safe. */
#ifndef MOON_RT_TIMER_H
#define MOON_RT_TIMER_H

#include <stdbool.h>
#include <stdint.h>

struct timer {
    void (*fire)(struct timer *t);   /* The callback may arm its timer again. */
    struct timer *next, **prev_link; /* prev_link is NULL unless the timer is armed. */
    uint64_t at_ms;
};
struct timer_wheel;

struct timer_wheel *timer_wheel_new(uint64_t now_ms);
void timer_wheel_free(struct timer_wheel *w); /* Armed timers are dropped without firing. */
/* Arms the timer, or re-arms it. A time in the past fires at the next timer_advance(), even if
 * armed from a callback, so one advance never fires the same timer twice. */
void timer_arm(struct timer_wheel *w, struct timer *t, uint64_t at_ms);
void timer_cancel(struct timer_wheel *w, struct timer *t);
static inline bool timer_armed(const struct timer *t)
{
    return t->prev_link != 0;
}
void timer_advance(struct timer_wheel *w,
                   uint64_t now_ms); /* Fires the timers that are due, earliest first. */
/* Returns a lower bound for the milliseconds until the next timer is due, or UINT64_MAX if no timer
 * is armed. */
uint64_t timer_wait_ms(const struct timer_wheel *w, uint64_t now_ms);

#endif
