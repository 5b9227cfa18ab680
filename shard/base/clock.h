/* shard/base/clock.h: the clocks as a table of function pointers, so that the simulator can replace
 * them. */
#ifndef MOON_BASE_CLOCK_H
#define MOON_BASE_CLOCK_H

#include <pthread.h>
#include <stdint.h>

struct clock {
    int64_t (*wall_us)(void *ctx);  /* The time since 1970, which may jump. */
    uint64_t (*mono_ns)(void *ctx); /* Monotonic time, which never goes backwards. */
    void *ctx;
};
extern const struct clock clock_real;

static inline int64_t clock_wall_us(const struct clock *c)
{
    return c->wall_us(c->ctx);
}
static inline uint64_t clock_mono_ns(const struct clock *c)
{
    return c->mono_ns(c->ctx);
}
static inline uint64_t clock_now_ms(void) /* The real clock's monotonic time. */
{
    return clock_mono_ns(&clock_real) / 1000000;
}
/* Raw cycle counter scaled to ns, for statistics only (a few ns to read; calibrated at start). */
uint64_t clock_ticks(void);
uint64_t clock_ticks_to_ns(uint64_t ticks);
uint64_t clock_thread_cpu_ns(void);
uint64_t clock_cpu_ns_of(pthread_t thread); /* Returns 0 if the thread has ended. */

#endif
