/* shard/rt/reactor.c: a thread's event loop. One iteration (a turn) is:
 *
 *   io_turn (submit queued sends, sleep if there is nothing to do, dispatch completions)
 *   → the `pass` callback → timers → tasks
 *
 * A thread publishes `sleeping` before it checks for messages for the last time, and a peer
 * publishes its message before it reads `sleeping`. All four accesses are sequentially consistent,
 * so one of the two threads sees the other's write, and no thread sleeps while a message waits. The
 * first peer that clears the flag wakes the thread. Every other sender pays only one load.
 *
 * The run token is free while the thread is in its system call. The thread takes the token back
 * before it handles any completion. A borrower returns the token within about 50 µs, which is what
 * waking the thread would have cost it.
 *
 * A thread that expects answers from its peers spins for spin_us before it sleeps, because waking
 * it would cost them more (45 µs). */
#include "shard/rt/reactor.h"

#include <sched.h>
#include <time.h>

#include "shard/base/assert.h"
#include "shard/base/limits.h"
#include "shard/rt/brief.h"

#define ITERATION_CPU_EVERY 64
#define LONG_TURN_NS 1000000u
/* The thread's CPU clock is read once this many ticks have passed. A tick is a nanosecond or
 * less. */
#define CPU_READ_TICKS LONG_TURN_NS
/* Tasks get at most this much time per event-loop iteration, so that waiting requests are served
 * soon. */
#define TASKS_TOTAL_US (4 * TASK_SLICE_US)
/* The longest sleep. A clock fault or a lost wake-up then causes only a delay, not a hung
 * thread. */
#define SLEEP_US_MAX 1000000

static _Thread_local struct reactor *current;

static inline void cpu_relax(void)
{
#if defined(__x86_64__)
    __builtin_ia32_pause();
#elif defined(__aarch64__)
    __asm__ volatile("yield");
#endif
}

/* Spins before yielding the CPU: about 50 µs. After that, the awaited thread may need this CPU. */
#define PAUSES 2000u

/* Sleeps while the awaited thread is in a long command or waits for its disk. Each sleep is longer
 * than the last, so oversleeping adds little to the total wait. */
static void nap(uint32_t naps)
{
    struct timespec time = {.tv_nsec = naps < 100 ? (long)naps * 10000 : 1000000};
    (void)nanosleep(&time, NULL);
}

void reactor_pause(uint32_t *spins)
{
    if (++*spins > REACTOR_PAUSES_AWAKE)
        nap(*spins - REACTOR_PAUSES_AWAKE);
    else if (*spins > PAUSES)
        (void)sched_yield();
    else
        cpu_relax();
}

/* ---- Releasing the run token during a sleep, and taking it back */

static void leave(struct io_rest *rest)
{
    struct reactor *r = container_of(rest, struct reactor, rest);
    if (r->handler.before_lending != NULL) r->handler.before_lending();
    reactor_give(r, TOKEN_FREE);
}

void reactor_reclaim(struct reactor *r, enum reactor_token from)
{
    uint32_t spins = 0;
    while (!reactor_try_reclaim(r, from)) {
        /* A thread without clients naps instead of yielding, which would keep its CPU busy. */
        if (r->is_patient && spins == PAUSES) spins = REACTOR_PAUSES_AWAKE;
        reactor_pause(&spins);
    }
}

#define PATIENT_NAPS 4u
#define PATIENT_NAP 25u /* The argument for nap() that sleeps 250 µs. */

/* Tries to take the run token back without spinning. A thread that has no clients and was not woken
 * has nothing urgent to do, so it lets a borrower finish its iteration instead of interrupting
 * it. */
static bool reclaim_patiently(struct reactor *r)
{
    for (uint32_t i = 0; i < PATIENT_NAPS && atomic_load(&r->sleeping); i++) {
        if (reactor__swap_token(r, TOKEN_FREE)) return true;
        nap(PATIENT_NAP);
    }
    return false;
}

static void back(struct io_rest *rest)
{
    struct reactor *r = container_of(rest, struct reactor, rest);
    if (!(r->is_patient && reclaim_patiently(r))) reactor_reclaim(r, TOKEN_FREE);
}

void reactor_yield(struct reactor *r)
{
    uint32_t spins = 0, grants = atomic_load_explicit(&r->grants, memory_order_relaxed);
    reactor_give(r, TOKEN_PAUSED);
    while (reactor_is_wanted(r) && atomic_load_explicit(&r->grants, memory_order_relaxed) == grants)
        reactor_pause(&spins);
    reactor_reclaim(r, TOKEN_PAUSED);
}

/* Calls io_turn(), and lets other threads borrow the run token during its wait. The `pass` callback
 * must run afterwards, to find the work that a borrower left for this thread. */
static uint32_t turn_lending(struct reactor *r, int64_t timeout_us)
{
    r->io->rest = r->lendable ? &r->rest : NULL;
    uint32_t count = io_turn(r->io, timeout_us);
    r->io->rest = NULL;
    return count;
}

/* ---- Running, stopping and waking. */

void reactor_read_clocks(struct reactor *r)
{
    r->wall_us = clock_wall_us(r->clock);
    r->mono_ns = clock_mono_ns(r->clock);
}

void reactor_init(struct reactor *r, uint32_t core, struct io *io, const struct clock *clock,
                  struct reactor_handler handler)
{
    assert(handler.pass != NULL);
    *r = (struct reactor){.io = io,
                          .clock = clock,
                          .handler = handler,
                          .core = core,
                          .rest = {.leave = leave, .back = back},
                          .iteration_cpu_every = ITERATION_CPU_EVERY};
    task_queue_init(&r->tasks, clock);
    reactor_read_clocks(r);
    r->timers = timer_wheel_new(reactor_mono_ms(r));
    current = r;
}

void reactor_fini(struct reactor *r)
{
    timer_wheel_free(r->timers);
    r->timers = NULL;
    if (current == r) current = NULL;
}

uint32_t reactor_core(void)
{
    return current != NULL ? current->core : UINT32_MAX;
}

static bool work_waits(const struct reactor *r)
{
    return r->handler.pending != NULL && r->handler.pending(r->handler.ctx);
}

static bool answers_expected(const struct reactor *r)
{
    return r->handler.expecting != NULL && r->handler.expecting(r->handler.ctx);
}

/* Returns how long the thread may sleep, or 0 if there is something to do now. */
static int64_t sleep_bound_us(const struct reactor *r)
{
    if (r->tasks.count > 0 || r->tasks_ran) return 0;
    /* Read the clock again, because this iteration's work has taken time. */
    uint64_t mono_ns = clock_mono_ns(r->clock);
    uint64_t wait_ms = timer_wait_ms(r->timers, mono_ns / 1000000);
    if (wait_ms >= SLEEP_US_MAX / 1000) return SLEEP_US_MAX;
    if (wait_ms == 0) return 0;
    return (int64_t)(wait_ms * 1000 - mono_ns / 1000 % 1000);
}

/* Busy-waits for work, calling io_turn() so that sends and completions continue. Returns the number
 * of completions dispatched. */
static uint32_t spin(struct reactor *r, int64_t bound_us)
{
    uint64_t start = clock_mono_ns(r->clock), now = start;
    uint64_t until = start + (uint64_t)(bound_us < r->spin_us ? bound_us : r->spin_us) * 1000;
    uint32_t count = io_turn(r->io, 0);
    while (count == 0 && !work_waits(r) && (now = clock_mono_ns(r->clock)) < until) {
        cpu_relax();
        count = io_turn(r->io, 0);
    }
    stat_bump(&r->spin_ns, now - start);
    return count;
}

static uint32_t sleep_turn(struct reactor *r)
{
    int64_t bound_us = sleep_bound_us(r);
    if (bound_us == 0) return turn_lending(r, 0);
    if (r->spin_us > 0 && answers_expected(r)) {
        uint32_t count = spin(r, bound_us);
        if (count > 0 || work_waits(r)) return count;
        bound_us = sleep_bound_us(r);
    }
    atomic_store_explicit(&r->sleeping, true, memory_order_seq_cst);
    bool stay = work_waits(r) || atomic_load_explicit(&r->stop, memory_order_seq_cst);
    if (stay) atomic_store_explicit(&r->sleeping, false, memory_order_relaxed);
    uint32_t count = turn_lending(r, stay ? 0 : bound_us);
    atomic_store_explicit(&r->sleeping, false, memory_order_relaxed);
    if (!stay) stat_bump(&r->sleeps, 1);
    return count;
}

static _Atomic uint64_t brief_until_ns;

void reactors_keep_brief(uint64_t until_ns)
{
    brief_until_ns = until_ns;
}

static void work(struct reactor *r)
{
    r->handler.pass(r->handler.ctx);
    timer_advance(r->timers, reactor_mono_ms(r));
    r->tasks_ran = r->tasks.count > 0;
    if (r->tasks_ran)
        (void)task_run(&r->tasks, r->mono_ns < brief_until_ns ? TASK_SLICE_US : TASKS_TOTAL_US);
}

static void measured_work(struct reactor *r)
{
    uint64_t before = clock_thread_cpu_ns();
    work(r);
    stat_add(&r->iteration_cpu, clock_thread_cpu_ns() - before);
}

/* Detects an event-loop iteration that used a millisecond or more of CPU, including its I/O
 * completions. Sampling would miss a rare stall, and reading the CPU clock in every iteration is
 * too expensive. So it is read periodically, and always after a long iteration. The earlier
 * iterations since the last reading, less than a millisecond in all, are assumed to have used the
 * CPU throughout. */
static void look_for_stall(struct reactor *r, uint64_t now_ticks)
{
    uint64_t now_ns = clock_thread_cpu_ns();
    uint64_t spent_ns = now_ns - r->cpu_read_ns;
    uint64_t earlier_ns = clock_ticks_to_ns(r->turn_end_ticks - r->cpu_read_ticks);
    bool is_first = r->cpu_read_ns == 0;
    stat_set(&r->cpu_read_ns, now_ns);
    r->cpu_read_ticks = now_ticks;
    if (is_first || spent_ns < earlier_ns + LONG_TURN_NS) return;
    uint64_t turn_ns = spent_ns - earlier_ns;
    if (turn_ns > r->iteration_cpu.max_ns) stat_set(&r->iteration_cpu.max_ns, turn_ns);
    if (r->on_long_turn != NULL) r->on_long_turn(r, turn_ns);
}

void reactor_turn(struct reactor *r, bool may_sleep)
{
    current = r;
    uint32_t count = may_sleep ? sleep_turn(r) : io_turn(r->io, 0);
    reactor_read_clocks(r);
    stat_bump(&r->turns, 1);
    uint64_t begin_ticks = r->lendable ? clock_ticks() : 0;
    if (count > 0 && r->iteration_cpu_every != 0 && r->turns % r->iteration_cpu_every == 0)
        measured_work(r);
    else
        work(r);
    uint64_t now_ticks = clock_ticks();
    if (now_ticks - r->cpu_read_ticks >= CPU_READ_TICKS) look_for_stall(r, now_ticks);
    r->turn_end_ticks = now_ticks;
    if (r->lendable) stat_bump(&r->work_ticks, now_ticks - begin_ticks);
}

void reactor_run(struct reactor *r)
{
    while (!atomic_load_explicit(&r->stop, memory_order_acquire))
        reactor_turn(r, true);
    /* Clear the flag, so that later iterations may sleep again. */
    atomic_store_explicit(&r->stop, false, memory_order_relaxed);
}

void reactor_stop(struct reactor *r)
{
    atomic_store_explicit(&r->stop, true, memory_order_seq_cst);
    io_wake(r->io);
}

void reactor_wake(struct reactor *r)
{
    if (likely(!atomic_load_explicit(&r->sleeping, memory_order_seq_cst))) return;
    if (!atomic_exchange_explicit(&r->sleeping, false, memory_order_seq_cst))
        return; /* Another thread has already woken the sleeper. */
    if (current != NULL) stat_bump(&current->wakes_sent, 1);
    io_wake(r->io);
}
