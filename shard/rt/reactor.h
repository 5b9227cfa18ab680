/* shard/rt/reactor.h: the event loop of one core, which one thread owns. It runs completions → pass
 * (messages, requests, log, sends) → timers → tasks → sleep. */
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
    /* Once per turn, after completions: drain mailboxes, run requests, flush. */
    void (*pass)(void *ctx);
    /* Returns true if a message is waiting or the pass left work undone. The reactor calls this
     * after it has published `sleeping`, and repeatedly while it spins, so it must cost only a few
     * loads. */
    bool (*pending)(void *ctx);
    /* True while answers of peers are outstanding: spin up to spin_us before sleeping. */
    bool (*expecting)(void *ctx);
};
/* The run token says who may work on a core. Held: its own thread, or the thread that took it. Free: its thread is in the kernel,
 * between two turns. Paused: its thread has offered it between two commands, and waits to get it back. */
enum reactor_token { TOKEN_HELD, TOKEN_FREE, TOKEN_PAUSED };

struct reactor {
    struct io *io;
    const struct clock *clock;
    struct timer_wheel *timers;
    struct task_queue tasks;
    struct reactor_handler handler;
    uint32_t core;
    uint32_t spin_us;
    int64_t wall_us; /* The clocks are read once per turn, and by reactor_read_clocks(). */
    uint64_t mono_ns;
    atomic_bool sleeping;   /* A peer publishes its message, then calls reactor_wake(). */
    _Atomic uint32_t token; /* an enum reactor_token */
    /* The number of threads that wait for the token, and how often one has taken it while it was offered. */
    _Atomic uint32_t wanted, grants;
    /* Its own thread waits for the token, so no other thread may take it. */
    atomic_bool reclaims;
    struct io_rest rest;
    /* The thread frees its token while it is in the kernel. Set this before it runs. */
    bool lendable;
    bool is_patient; /* Its thread has no clients. Only that thread uses this. */
    atomic_bool stop;
    bool tasks_ran; /* Tasks ran in the last turn, and the next pass sends their replies. */
    uint64_t turns, sleeps, wakes_sent; /* Other threads read these with stat_get(). */
    /* the time spent spinning for answers, without the turn that ended the spin */
    uint64_t spin_ns;
    /* Only every n-th busy pass is measured, because reading the CPU clock is a system call. */
    uint32_t iteration_cpu_every;
    /* The thread's CPU time in the measured turns. Its maximum covers every turn of a millisecond or more. */
    struct stat_histogram iteration_cpu;
    /* These are clock_ticks() at the end of the last turn, clock_ticks() when the CPU clock was
     * last read, and that reading. */
    uint64_t turn_end_ticks, cpu_read_ticks, cpu_read_ns;
    /* This is the time spent in passes, timers and tasks, including waits for a CPU. Other threads
     * read it and cpu_read_ns. */
    uint64_t work_ticks;
    /* NULL, or called at the end of a turn that took the thread a millisecond or more. */
    void (*on_long_turn)(struct reactor *r, uint64_t cpu_ns);
};

void reactor_init(struct reactor *r, uint32_t core, struct io *io, const struct clock *clock,
                  struct reactor_handler handler);
void reactor_fini(struct reactor *r);
void reactor_turn(struct reactor *r, bool may_sleep); /* Runs one turn. Tests call it directly. */
/* A long turn calls this to refresh the time. */
void reactor_read_clocks(struct reactor *r);
/* Runs until reactor_stop(), and may be called again. */
void reactor_run(struct reactor *r);
void reactor_stop(struct reactor *r); /* Any thread may call this. */
/* Any thread, after publishing a message: wakes the core only if it sleeps. */
void reactor_wake(struct reactor *r);
/* ---- the run token: any thread may work on a core whose token it took, as its own thread would, and owes its
 * thread the rest: reactor_has_own_work() before the token is given, reactor_wake() after. Timers that it arms fire when
 * the core's thread wakes by itself, within a second.
 * Taking acquires, giving releases; no wake depends on it, for who finds it held sends a message as ever. */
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
/* The core's own thread takes its token back. Until the attempt succeeds, or is called off, it goes before all other threads. */
MUST_CHECK static inline bool reactor_try_reclaim(struct reactor *r, enum reactor_token from)
{
    bool taken = reactor__swap_token(r, from);
    if (atomic_load_explicit(&r->reclaims, memory_order_relaxed) == taken)
        atomic_store_explicit(&r->reclaims, !taken, memory_order_release);
    return taken;
}
/* Waits until the token is free. */
void reactor_reclaim(struct reactor *r, enum reactor_token from);
static inline bool reactor_is_wanted(const struct reactor *r)
{
    return atomic_load_explicit(&r->wanted, memory_order_relaxed) != 0;
}
/* The core's own thread lets one waiting thread have the token, and returns when it has it back. */
void reactor_yield(struct reactor *r);
static inline void reactor_give(struct reactor *r, enum reactor_token to)
{
    atomic_store_explicit(&r->token, to, memory_order_release);
}
/* Returns true if there is work that only the core's own thread can do. */
static inline bool reactor_has_own_work(const struct reactor *r)
{
    return r->tasks.count > 0 || r->io->asked;
}
/* One step of waiting for another thread: spins at first, then yields, and after REACTOR_PAUSES_AWAKE steps sleeps, for up to a
 * millisecond. *spins begins at 0. */
#define REACTOR_PAUSES_AWAKE 4096u
void reactor_pause(uint32_t *spins);
/* Wall clock: expiry, LRU, what clients see. It may jump, so timers do not run on it. */
static inline int64_t reactor_now_ms(const struct reactor *r)
{
    return r->wall_us / 1000;
}
/* Monotonic: the time of r->timers. timer_arm(r->timers, t, reactor_mono_ms(r) + delay). */
static inline uint64_t reactor_mono_ms(const struct reactor *r)
{
    return r->mono_ns / 1000000;
}
static inline void reactor_arm(struct reactor *r, struct timer *t, uint64_t delay_ms)
{
    timer_arm(r->timers, t, reactor_mono_ms(r) + delay_ms);
}
/* The core this thread runs, or UINT32_MAX. */
uint32_t reactor_core(void);

#endif
