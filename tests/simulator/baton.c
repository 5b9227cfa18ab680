/* tests/simulator/baton.c: how threads start, take turns and end. They are real threads, and each
 * sleeps on a futex of its own while another holds the baton. */
#include "tests/simulator/library.h"

#include <limits.h>
#include <linux/futex.h>
#include <sys/auxv.h>
#include <sys/mman.h>

#define PROGRAM_BYTES_MAX (64u << 20)
/* About what a system call and the work around it take. */
#define CALL_NS (4 * US)

__thread struct thread *me;
static pthread_key_t last_words;

static void await_baton(void)
{
    while (!__atomic_exchange_n(&me->baton, 0, __ATOMIC_SEQ_CST))
        KERNEL(futex, &me->baton, FUTEX_WAIT, 0);
    /* A thread that has ended runs on in libc for a moment. Nothing may overlap with that. */
    while (W->leaving_tid != 0 && KERNEL(tgkill, W->leaving_pid, W->leaving_tid, 0) == 0)
        KERNEL(nanosleep, &(struct timespec){.tv_nsec = 20 * US});
    W->leaving_tid = 0;
}

void arrive(struct thread *t)
{
    me = t;
    t->tid = KERNEL(gettid, 0);
    t->process->pid = KERNEL(getpid, 0);
    __atomic_store_n(&t->has_arrived, 1, __ATOMIC_SEQ_CST);
    KERNEL(futex, &t->has_arrived, FUTEX_WAKE, 1);
    await_baton();
}

void await_arrival(struct thread *t)
{
    while (!__atomic_load_n(&t->has_arrived, __ATOMIC_SEQ_CST))
        KERNEL(futex, &t->has_arrived, FUTEX_WAIT, 0);
    t->state = RUNNABLE;
}

/* jemalloc calls in before any constructor has run, so this must not allocate. */
__attribute__((constructor)) void attach(void)
{
    static bool is_attached;
    if (is_attached) return;
    is_attached = true;
    int fd = KERNEL(open, WORLD_FILE, O_RDWR);
    if (KERNEL(mmap, W, sizeof *W, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd) != (long)W) {
        static const char why[] =
            "simulator: cannot map the world; is the address space limited?\n";
        KERNEL(write, STDERR_FILENO, why, sizeof why - 1);
        KERNEL(exit_group, EXIT_GAVE_UP);
    }
    KERNEL(close, fd);
    if (W->spawning != NULL) {
        arrive(W->spawning);
    } else {
        me = W->running;
        process_strip(me->process, me);
    }
}

/* ---- Taking turns */

void spend(uint64_t ns)
{
    attach();
    if (me == NULL) return;
    W->now += ns;
    me->cpu_ns += ns;
}

/* Raises the process's pending signals in its main thread, so handlers run under the baton. */
static bool raise_signals(void)
{
    struct process *p = me->process;
    bool any = me->tid == p->pid && p->signals != 0;
    while (any && p->signals != 0) {
        int number = __builtin_ctzll(p->signals);
        p->signals &= p->signals - 1;
        KERNEL(tgkill, p->pid, p->pid, number);
    }
    return any;
}

static void take_turns(const void *key, uint64_t deadline)
{
    me->state = BLOCKED;
    me->key = key;
    me->deadline = deadline;
    me->blocked_order = ++W->order;
    struct thread *next = choose();
    if (next == me) return;
    pass_baton(next);
    await_baton();
}

int block(const void *key, uint64_t deadline)
{
    spend(CALL_NS);
    me->readings = 0;
    if (raise_signals()) return EINTR;
    take_turns(key, deadline);
    int why = me->state == RUNNABLE ? 0 : ETIMEDOUT;
    me->state = RUNNABLE;
    me->turns++;
    return raise_signals() ? EINTR : why;
}

/* Most stalls are much shorter than the longest. */
static uint64_t draw_stall(void)
{
    if (draw(MILLION) >= W->weather.stall_ppm) return 0;
    uint64_t stall = draw(W->weather.stall_us * US + 1);
    return stall >> draw(8);
}

void step(void)
{
    spend(CALL_NS);
    if (me == NULL || draw(100) >= W->weather.preempt_percent) return;
    uint64_t began = W->now;
    me->is_preempted = true;
    take_turns(NULL, W->now + draw_stall());
    me->state = RUNNABLE;
    me->is_preempted = false;
    me->preempted_ns += W->now - began;
    me->turns++;
}

void step_if_in_program(const void *caller)
{
    static uint64_t program;
    if (program == 0) program = getauxval(AT_PHDR);
    if ((uint64_t)caller - program < PROGRAM_BYTES_MAX) step();
}

/* ---- Threads */

/* The baton goes on only in the last round of thread-local destructors: jemalloc's take locks. */
static void on_thread_end(void *round)
{
    if ((long)round < PTHREAD_DESTRUCTOR_ITERATIONS) {
        pthread_setspecific(last_words, (char *)round + 1);
        return;
    }
    W->leaving_pid = me->process->pid;
    W->leaving_tid = me->tid;
    me->state = FREE;
    wake(me);
    me = NULL;
    pass_baton(choose());
}

struct start {
    struct thread *thread;
    void *(*run)(void *);
    void *argument;
};

static void *begin_thread(void *pointer)
{
    struct start s = *(struct start *)pointer;
    arrive(s.thread);
    pthread_setspecific(last_words, (void *)1);
    return s.run(s.argument);
}

API int pthread_create(pthread_t *handle, const pthread_attr_t *attributes, void *(*run)(void *),
                       void *argument)
{
    attach();
    __typeof__(pthread_create) *create = dlvsym(RTLD_NEXT, "pthread_create", "GLIBC_2.2.5");
    struct start s = {thread_new(me->process), run, argument};
    int error = create(handle, attributes, begin_thread, &s);
    if (error != 0) {
        s.thread->state = FREE;
        return error;
    }
    s.thread->handle = *handle;
    await_arrival(s.thread);
    return 0;
}

/* jemalloc looks up pthread_create behind itself, and would miss this one. Other lookups must stay
 * tail calls, because RTLD_NEXT depends on the caller's address. */
API void *dlsym(void *library, const char *name)
{
    static __typeof__(dlsym) *real;
    if (real == NULL) real = dlvsym(RTLD_NEXT, "dlsym", "GLIBC_2.2.5");
    if (library == RTLD_NEXT && strcmp(name, "pthread_create") == 0) return pthread_create;
    return real(library, name);
}

API int pthread_join(pthread_t handle, void **value)
{
    EACH_THREAD (t)
        while (t->state != FREE && t->process == me->process && t->handle == handle)
            block(t, NEVER);
    return LIBC(pthread_join)(handle, value);
}

/* ---- The start of a program */

static int (*real_main)(int, char **, char **);

static int begin_main(int argc, char **argv, char **env)
{
    thaw_cycle_counter();
    return real_main(argc, argv, env);
}

API int __libc_start_main(int (*main)(int, char **, char **), int argc, char **argv, void *init,
                          void *fini, void *loader_fini, void *stack_end)
{
    const char *host = getenv("SIM_HOST");
    if (host != NULL) me->process->host = atoi(host) % HOSTS_MAX;
    me->handle = pthread_self();
    real_main = main;
    pthread_key_create(&last_words, on_thread_end);
    hook_stdio();
    freeze_cycle_counter();
    return LIBC(__libc_start_main)(begin_main, argc, argv, init, fini, loader_fini, stack_end);
}
