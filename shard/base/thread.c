#include "shard/base/thread.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/sandbox.h"

#define URGENT_NICE (-5)
#define SMALL_STACK_BYTES (1u << 20)

/* The arguments of a new thread. They are allocated with malloc() and not mem_alloc(), because
 * mem.c itself starts a thread. */
struct start {
    char name[16];
    void *(*run)(void *);
    void *arg;
    enum thread_priority priority;
};

int thread_pin(pthread_t thread, const cpu_set_t *cpus)
{
    if (!sandbox_allows(SANDBOX_SCHEDULING)) return EPERM;
    return pthread_setaffinity_np(thread, sizeof *cpus, cpus);
}

/* Gets the CPU set of the process's main thread, and returns true if the calling thread's set
 * differs. */
static bool is_pinned(pid_t process, cpu_set_t *all_out)
{
    cpu_set_t own;
    return sched_getaffinity(process, sizeof *all_out, all_out) == 0 &&
           sched_getaffinity(0, sizeof own, &own) == 0 && !CPU_EQUAL(&own, all_out);
}

void thread_unpin(pid_t process)
{
    cpu_set_t all;
    if (is_pinned(process, &all)) (void)thread_pin(pthread_self(), &all);
}

static void *begin(void *arg)
{
    struct start s = *(struct start *)arg;
    free(arg);
    log_set_thread(s.name);
    (void)pthread_setname_np(pthread_self(), s.name);
    if (s.priority == THREAD_URGENT) (void)setpriority(PRIO_PROCESS, (id_t)gettid(), URGENT_NICE);
    if (s.priority == THREAD_BATCH)
        (void)sched_setscheduler(0, SCHED_BATCH, &(struct sched_param){0});
    return s.run(s.arg);
}

/* Blocks all signals except faults such as SIGSEGV, which a sanitizer must be able to report. */
static void block_signals(sigset_t *before_out)
{
    static const int faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGABRT, SIGSYS};
    sigset_t blocked;
    (void)sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++)
        (void)sigdelset(&blocked, faults[i]);
    (void)pthread_sigmask(SIG_SETMASK, &blocked, before_out);
}

/* A limit on address space counts all of a stack, even after its thread has ended. The default of
 * usually 8 MiB must not take the reserve from allocations that cannot fail. */
static size_t affordable_stack_bytes(const pthread_attr_t *defaults)
{
    size_t bytes = SMALL_STACK_BYTES;
    (void)pthread_attr_getstacksize(defaults, &bytes);
    return headroom_may_map(bytes + 2 * headroom_reserve()) ? bytes : SMALL_STACK_BYTES;
}

int thread_start_with(const char *name, void *(*run)(void *), void *arg, pthread_t *joinable_out,
                      struct thread_opts opts)
{
    pthread_attr_t attributes;
    pthread_t thread;
    sigset_t before;
    cpu_set_t all;
    struct start *s = malloc(sizeof *s);
    if (s == NULL) return ENOMEM;
    *s = (struct start){.run = run, .arg = arg};
    (void)snprintf(s->name, sizeof s->name, "%s", name);
    if (opts.priority != THREAD_NORMAL && sandbox_allows(SANDBOX_SCHEDULING))
        s->priority = opts.priority;
    (void)pthread_attr_init(&attributes);
    if (opts.stack_bytes == 0) opts.stack_bytes = affordable_stack_bytes(&attributes);
    (void)pthread_attr_setstacksize(&attributes, opts.stack_bytes);
    if (joinable_out == NULL)
        (void)pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    if (is_pinned(getpid(), &all) && sandbox_allows(SANDBOX_SCHEDULING))
        (void)pthread_attr_setaffinity_np(&attributes, sizeof all, &all);
    block_signals(&before);
    int error =
        pthread_create(joinable_out != NULL ? joinable_out : &thread, &attributes, begin, s);
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
    (void)pthread_attr_destroy(&attributes);
    if (error != 0) free(s);
    return error;
}
