/* tests/simulator/clocks.c: clocks, sleeps and timers. */
#include "tests/simulator/library.h"

#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/time.h>

#define WALL_START (1800000000 * SECOND)
#define MONOTONIC_START (1000 * SECOND)
/* Reading a clock takes time, or a loop that watches it would never end. */
#define READING_NS 200
/* A thread that keeps reading it without waiting for anything is computing in between. */
#define READINGS_IN_A_ROW 32
#define COMPUTING_NS (10 * US)
#define TIMER_SLACK (50 * US)
#define RDTSC 0x310f

static uint64_t start_of(clockid_t clock)
{
    bool is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    return is_wall ? WALL_START + W->skew[W->running->process->host] : MONOTONIC_START;
}

uint64_t deadline_at(clockid_t clock, const struct timespec *at)
{
    if (at == NULL) return NEVER;
    return ns_of(at) < start_of(clock) ? 0 : ns_of(at) - start_of(clock);
}

uint64_t deadline_in(const struct timespec *duration)
{
    attach();
    return duration != NULL ? W->now + ns_of(duration) : NEVER;
}

struct timespec wall_clock(void)
{
    return timespec_of(W->now + start_of(CLOCK_REALTIME));
}

/* A negative id is that of some thread's CPU clock. */
static uint64_t cpu_ns(clockid_t clock)
{
    if (clock == CLOCK_THREAD_CPUTIME_ID) return W->running->cpu_ns;
    uint64_t ns = 0;
    EACH_THREAD (t) {
        bool is_meant = clock < 0 ? t->tid == ~(clock >> 3) : t->process == W->running->process;
        if (t->state != FREE && is_meant) ns += t->cpu_ns;
    }
    return ns;
}

API int clock_gettime(clockid_t clock, struct timespec *now)
{
    spend(READING_NS);
    if (me != NULL && ++me->readings > READINGS_IN_A_ROW) {
        spend(COMPUTING_NS);
        step_if_in_program(__builtin_return_address(0));
    }
    bool is_cpu =
        clock < 0 || clock == CLOCK_PROCESS_CPUTIME_ID || clock == CLOCK_THREAD_CPUTIME_ID;
    *now = timespec_of(is_cpu ? cpu_ns(clock) : W->now + start_of(clock));
    return 0;
}

static struct timeval read_timeval(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return (struct timeval){t.tv_sec, t.tv_nsec / US};
}

API int gettimeofday(struct timeval *now, void *zone)
{
    struct timeval read = read_timeval(CLOCK_REALTIME);
    if (now != NULL) *now = read;
    if (zone != NULL) memset(zone, 0, sizeof(struct timezone));
    return 0;
}

API time_t time(time_t *out)
{
    time_t now = read_timeval(CLOCK_REALTIME).tv_sec;
    if (out != NULL) *out = now;
    return now;
}

API int getrusage(__rusage_who_t who, struct rusage *usage)
{
    clockid_t clock = who == RUSAGE_THREAD ? CLOCK_THREAD_CPUTIME_ID : CLOCK_PROCESS_CPUTIME_ID;
    *usage = (struct rusage){.ru_utime = read_timeval(clock)};
    return 0;
}

/* ---- Sleeping */

API int clock_nanosleep(clockid_t clock, int flags, const struct timespec *t, struct timespec *left)
{
    attach();
    uint64_t end = flags & TIMER_ABSTIME ? deadline_at(clock, t) : deadline_in(t) + TIMER_SLACK;
    int why = block(NULL, end);
    if (left != NULL) *left = timespec_of(end > W->now ? end - W->now : 0);
    return why == EINTR ? EINTR : 0;
}

API int nanosleep(const struct timespec *duration, struct timespec *left)
{
    return result(-clock_nanosleep(CLOCK_MONOTONIC, 0, duration, left));
}

API int usleep(useconds_t us)
{
    struct timespec duration = timespec_of(us * US);
    return nanosleep(&duration, NULL);
}

API unsigned sleep(unsigned seconds)
{
    struct timespec left = {.tv_sec = seconds};
    nanosleep(&left, &left);
    return left.tv_sec;
}

API int sched_yield(void)
{
    block(NULL, deadline_in(&(struct timespec){.tv_nsec = 20 * US}));
    return 0;
}

/* ---- Timers. They ring once. Those that count CPU time never do, because computing takes none. */

API int setitimer(__itimer_which_t which, const struct itimerval *timer, struct itimerval *old)
{
    uint64_t ns = timer->it_value.tv_sec * SECOND + timer->it_value.tv_usec * US;
    if (old != NULL) *old = (struct itimerval){0};
    if (which != ITIMER_REAL) return 0;
    me->process->alarm_at = ns != 0 ? W->now + ns : NEVER;
    W->next_alarm = 0; /* The scheduler looks for the next one again. */
    return 0;
}

API unsigned alarm(unsigned seconds)
{
    return setitimer(ITIMER_REAL, &(struct itimerval){.it_value.tv_sec = seconds}, NULL);
}

/* ---- The cycle counter. Moon calibrates it before main(), and uses the monotonic clock in its
 * place if it stands still. So until then the instruction traps, and gives 0. */

static struct sigaction earlier_handler;

static void on_rdtsc(int number, siginfo_t *info, void *context)
{
    greg_t *registers = ((ucontext_t *)context)->uc_mcontext.gregs;
    if (*(uint16_t *)registers[REG_RIP] != RDTSC) abort();
    registers[REG_RAX] = registers[REG_RDX] = 0;
    registers[REG_RIP] += sizeof(uint16_t);
}

void freeze_cycle_counter(void)
{
    struct sigaction trap = {.sa_sigaction = on_rdtsc, .sa_flags = SA_SIGINFO};
    sigaction(SIGSEGV, &trap, &earlier_handler);
    KERNEL(prctl, PR_SET_TSC, PR_TSC_SIGSEGV);
}

void thaw_cycle_counter(void)
{
    KERNEL(prctl, PR_SET_TSC, PR_TSC_ENABLE);
    sigaction(SIGSEGV, &earlier_handler, NULL);
}
