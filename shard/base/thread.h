/* shard/base/thread.h: starts every thread of moon and moonctl. A new thread would inherit the CPU
 * affinity and signal mask of its creator, which is often a pinned shard. These functions reset
 * both, as far as the sandbox allows. Any thread may call them. */
#ifndef MOON_BASE_THREAD_H
#define MOON_BASE_THREAD_H

#include <pthread.h>
#include <sched.h>

#include "shard/base/attr.h"

/* A priority is best effort: without the permission for it, the thread runs as THREAD_NORMAL. */
enum thread_priority {
    THREAD_NORMAL,
    THREAD_URGENT, /* Scheduled ahead of the shards' threads. */
    THREAD_BATCH,  /* Preempts no other thread when it wakes, but keeps its share of a busy CPU. */
};

struct thread_opts {
    size_t stack_bytes; /* 0 is the system's default, or 1 MiB if address space is short. */
    enum thread_priority priority;
};

/* Starts a thread that runs on all CPUs of the process and takes no signals but its own faults. The name, of up to 15 bytes, is
 * copied, and appears in the server log and in `top`. If `joinable_out` is NULL, the thread is detached. Returns 0 or an errno. */
MUST_CHECK int thread_start_with(const char *name, void *(*run)(void *), void *arg,
                                 pthread_t *joinable_out, struct thread_opts opts);
MUST_CHECK static inline int thread_start(const char *name, void *(*run)(void *), void *arg,
                                          pthread_t *joinable_out)
{
    return thread_start_with(name, run, arg, joinable_out, (struct thread_opts){0});
}

/* Confines a thread to these CPUs. Returns 0 or an errno, which is EPERM if the sandbox forbids it. */
int thread_pin(pthread_t thread, const cpu_set_t *cpus);
/* Gives the calling thread the CPU affinity of the main thread of `process`. A child process that a
 * pinned shard has spawned uses this. */
void thread_unpin(pid_t process);

#endif
