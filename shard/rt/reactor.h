/* shard/rt/reactor.h: the event loop of one thread. Each iteration (a turn) runs I/O completions,
 * the `pass` callback (messages, requests, WAL, sends), timers and background tasks, and then
 * sleeps. */
#ifndef MOON_RT_REACTOR_H
#define MOON_RT_REACTOR_H

#include <stdatomic.h>

#include "shard/base/clock.h"
#include "shard/base/stat.h"
#include "shard/rt/io.h"
#include "shard/rt/task.h"
#include "shard/rt/timer.h"

struct reactor_handler {
    void *ctx;
    /* Called once per event-loop iteration, after the I/O completions, to drain mailboxes, run
     * requests and flush. */
    void (*pass)(void *ctx);
    /* Returns true if a message is waiting or the `pass` callback left work undone. The reactor
     * calls this after it has published `sleeping`, and repeatedly while it spins, so it must cost
     * only a few loads. */
    bool (*pending)(void *ctx);
    /* Returns true while answers from other threads are outstanding. The reactor then spins for up
     * to spin_us before sleeping. */
    bool (*expecting)(void *ctx);
    /* Optional. Called after the timers and tasks, before another thread may take the run token. */
    void (*before_lending)(void);
};
/* The run token says which thread may work on a reactor's data. HELD: the owning thread has it, or
 * a thread that took it. FREE: the owning thread is in the kernel, between two iterations. PAUSED:
 * the owning thread has offered it between two commands, and waits to get it back. */
enum reactor_token { TOKEN_HELD, TOKEN_FREE, TOKEN_PAUSED };

struct reactor {
    struct io *io;
    const struct clock *clock;
    struct timer_wheel *timers;
    struct task_queue tasks;
    struct reactor_handler handler;
    uint32_t core;
    uint32_t spin_us;
    /* The clocks are read once per event-loop iteration, and by reactor_read_clocks(). */
    int64_t wall_us;
    uint64_t mono_ns;
    /* Set while the thread sleeps or is about to. A peer publishes its message, then calls
     * reactor_wake(). */
    atomic_bool sleeping;
    _Atomic uint32_t token; /* an enum reactor_token */
    /* The number of threads that wait for the run token, and how many times one has taken it in
     * state TOKEN_PAUSED. */
    _Atomic uint32_t wanted, grants;
    /* The owning thread waits for the run token, so no other thread may take it. */
    atomic_bool reclaims;
    struct io_rest rest;
    /* The thread frees its run token while it is in the kernel. Set this before the reactor
     * runs. */
    bool lendable;
    /* The owning thread has no clients, so it is in no hurry to get its run token back. Only that
     * thread uses this. */
    bool is_patient;
    atomic_bool stop;
    /* Tasks ran in the last iteration, so the next must run without sleeping to send their
     * replies. */
    bool tasks_ran;
    uint64_t turns, sleeps, wakes_sent; /* Other threads read these with stat_get(). */
    /* The time spent spinning for answers, excluding the io_turn() that ended the spin. */
    uint64_t spin_ns;
    /* CPU time is measured only in every n-th busy iteration, because reading the CPU clock is a
     * system call. */
    uint32_t iteration_cpu_every;
    /* The thread's CPU time in the measured iterations. Its maximum also covers every unmeasured
     * iteration of a millisecond or more. */
    struct stat_histogram iteration_cpu;
    /* clock_ticks() at the end of the last iteration; clock_ticks() when the CPU clock was last
     * read; and the CPU time read then. */
    uint64_t turn_end_ticks, cpu_read_ticks, cpu_read_ns;
    /* The time spent in the `pass` callback, timers and tasks, including waits for a CPU. Other
     * threads read it and cpu_read_ns. */
    uint64_t work_ticks;
    /* Optional. Called at the end of an iteration that used a millisecond or more of CPU time. */
    void (*on_long_turn)(struct reactor *r, uint64_t cpu_ns);
};

void reactor_init(struct reactor *r, uint32_t core, struct io *io, const struct clock *clock,
                  struct reactor_handler handler);
void reactor_fini(struct reactor *r);
/* Runs one event-loop iteration. Tests call it directly. */
void reactor_turn(struct reactor *r, bool may_sleep);
/* Refreshes the cached time. Call it after slow work within an iteration. */
void reactor_read_clocks(struct reactor *r);
/* Runs until reactor_stop(), and may be called again. */
void reactor_run(struct reactor *r);
void reactor_stop(struct reactor *r); /* Any thread may call this. */
/* Wakes the reactor's thread if it sleeps. Any thread may call it, after publishing a message. */
void reactor_wake(struct reactor *r);
/* ---- The run token. A thread that has taken a reactor's token may work on its data as the owning
 * thread would. It must then check reactor_has_own_work() before giving the token back, and call
 * reactor_wake() afterwards if that was true. Timers that it arms fire when the owning thread next
 * wakes, within a second. Taking has acquire semantics, and giving release semantics. No wake-up
 * depends on the token: a thread that finds it held just sends a message. */
MUST_CHECK static inline bool reactor__swap_token(struct reactor *r, enum reactor_token from)
{
    uint32_t expected = from;
    return atomic_load_explicit(&r->token, memory_order_relaxed) == (uint32_t)from &&
           atomic_compare_exchange_strong_explicit(&r->token, &expected, TOKEN_HELD,
                                                   memory_order_acquire, memory_order_relaxed);
}
MUST_CHECK static inline bool reactor_try_take(struct reactor *r, enum reactor_token from)
{
    if (atomic_load_explicit(&r->reclaims, memory_order_relaxed) || !reactor__swap_token(r, from))
        return false;
    if (from == TOKEN_PAUSED) atomic_fetch_add_explicit(&r->grants, 1, memory_order_relaxed);
    return true;
}
/* The owning thread tries to take its run token back. After a failed attempt it has priority over
 * all other threads, until it succeeds or gives up. */
MUST_CHECK static inline bool reactor_try_reclaim(struct reactor *r, enum reactor_token from)
{
    bool taken = reactor__swap_token(r, from);
    if (atomic_load_explicit(&r->reclaims, memory_order_relaxed) == taken)
        atomic_store_explicit(&r->reclaims, !taken, memory_order_release);
    return taken;
}
/* Like reactor_try_reclaim(), but waits until it has the token. */
void reactor_reclaim(struct reactor *r, enum reactor_token from);
static inline bool reactor_is_wanted(const struct reactor *r)
{
    return atomic_load_explicit(&r->wanted, memory_order_relaxed) != 0;
}
/* The owning thread lets one waiting thread have the run token, and returns when it has the token
 * back. */
void reactor_yield(struct reactor *r);
static inline void reactor_give(struct reactor *r, enum reactor_token to)
{
    atomic_store_explicit(&r->token, to, memory_order_release);
}
/* Returns true if there is work that only the owning thread can do. */
static inline bool reactor_has_own_work(const struct reactor *r)
{
    return r->tasks.count > 0 || r->io->asked;
}
/* One step of waiting for another thread: spins at first, then yields, and after REACTOR_PAUSES_AWAKE steps sleeps, for up to a
 * millisecond. *spins begins at 0. */
#define REACTOR_PAUSES_AWAKE 4096u
void reactor_pause(uint32_t *spins);
/* Returns the wall clock, for expiry, LRU and times that clients see. It may jump, so timers do not
 * use it. */
static inline int64_t reactor_now_ms(const struct reactor *r)
{
    return r->wall_us / 1000;
}
/* Returns the monotonic clock, which r->timers uses: timer_arm(r->timers, t, reactor_mono_ms(r) +
 * delay). */
static inline uint64_t reactor_mono_ms(const struct reactor *r)
{
    return r->mono_ns / 1000000;
}
static inline void reactor_arm(struct reactor *r, struct timer *t, uint64_t delay_ms)
{
    timer_arm(r->timers, t, reactor_mono_ms(r) + delay_ms);
}
/* Returns the index of the reactor that this thread runs, or UINT32_MAX if it has none. */
uint32_t reactor_core(void);

#endif
