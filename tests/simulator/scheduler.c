/* tests/simulator/scheduler.c: chance, the trace, and the choice of the thread that runs next. The
 * holder of the baton runs this, or the launcher after the holder's process has ended. */
#include "tests/simulator/world.h"

#include <linux/futex.h>

#define RUN_TIME_MAX (8 * 3600 * SECOND)
#define TRACED_BYTES 48u

/* This is splitmix64. */
uint64_t next_random(uint64_t *stream)
{
    uint64_t z = *stream += 0x9e3779b97f4a7c15;
    z = (z ^ z >> 30) * 0xbf58476d1ce4e5b9;
    z = (z ^ z >> 27) * 0x94d049bb133111eb;
    return z ^ z >> 31;
}

uint64_t draw(uint64_t limit)
{
    return next_random(&W->chance) % limit;
}

static uint64_t mix(uint64_t hash, uint64_t word)
{
    hash = (hash ^ word) * 0x9e3779b97f4a7c15;
    return hash ^ hash >> 29;
}

static uint64_t hash_of(const char *bytes, size_t length)
{
    uint64_t hash = length, word;
    for (; length >= sizeof word; bytes += sizeof word, length -= sizeof word) {
        memcpy(&word, bytes, sizeof word);
        hash = mix(hash, word);
    }
    while (length > 0)
        hash = mix(hash, (uint8_t)bytes[--length]);
    return hash;
}

void note(const char *what, uint64_t number, const void *bytes, size_t length)
{
    const char *text = bytes;
    uint64_t hash = hash_of(text, length);
    W->hash = mix(mix(mix(W->hash, W->now), number), hash);
    if (!W->keeps_trace || W->trace_bytes > TRACE_BYTES - 256) return;
    char shown[TRACED_BYTES + 1] = "";
    for (size_t i = 0; i < MIN(length, TRACED_BYTES); i++)
        shown[i] = text[i] >= ' ' ? text[i] : '.';
    W->trace_bytes +=
        snprintf(W->trace + W->trace_bytes, 256, "%lu %d/%d %s %lu %zu %lx %s\n", W->now,
                 W->running->process->pid, W->running->tid, what, number, length, hash, shown);
}

void give_up(const char *why)
{
    /* The standard error of this process may lead anywhere, so the launcher prints the reason. */
    snprintf(W->why_ended, sizeof W->why_ended, "%s", why);
    if (KERNEL(getpid, 0) == LAUNCHER_PID) exit(EXIT_GAVE_UP);
    KERNEL(kill, LAUNCHER_PID, SIGUSR1);
    for (;;)
        KERNEL(pause, 0);
}

/* ---- Waking and choosing */

void wake(const void *key)
{
    EACH_THREAD (t)
        if (t->state == BLOCKED && t->key == key) t->state = RUNNABLE;
}

void wake_kernel(void)
{
    EACH_THREAD (t)
        if (t->state == BLOCKED && t->waits_for_kernel) t->state = RUNNABLE;
}

/* Raises SIGALRM in the processes whose timer is due. Returns when the next one is. */
static uint64_t ring_alarms(void)
{
    if (W->next_alarm > W->now) return W->next_alarm;
    W->next_alarm = NEVER;
    EACH_PROCESS (p) {
        if (!p->is_alive) continue;
        if (p->alarm_at <= W->now) {
            p->alarm_at = NEVER;
            process_signal(p, SIGALRM);
        }
        W->next_alarm = MIN(W->next_alarm, p->alarm_at);
    }
    return W->next_alarm;
}

struct thread *choose(void)
{
    static struct thread *runnable[THREADS_MAX];
    while (W->now < RUN_TIME_MAX) {
        uint64_t count = 0, next_alarm = ring_alarms(), next = deliver_packets();
        EACH_THREAD (t) {
            if (t->state == FREE || t->process->is_paused) continue;
            if (t->state == RUNNABLE || t->deadline <= W->now)
                runnable[count++] = t;
            else
                next = MIN(next, t->deadline);
        }
        if (count > 0) return runnable[draw(count)];
        W->now = MIN(next, next_alarm);
    }
    give_up(W->now == NEVER ? "all threads wait for ever" : "it has run for eight virtual hours");
}

void pass_baton(struct thread *to)
{
    W->running = to;
    W->switches++;
    note("run", to - W->threads, NULL, 0);
    __atomic_store_n(&to->baton, 1, __ATOMIC_SEQ_CST);
    KERNEL(futex, &to->baton, FUTEX_WAKE, 1);
}

/* ---- Threads and processes */

/* The thread is blocked until its creator has seen it arrive. */
struct thread *thread_new(struct process *p)
{
    struct thread *t = W->threads;
    while (t->state != FREE)
        t++;
    if (t == W->threads + W->threads_used && ++W->threads_used == THREADS_MAX)
        give_up("too many threads");
    *t = (struct thread){.state = BLOCKED, .deadline = NEVER, .process = p};
    return t;
}

struct thread *process_new(struct process *parent)
{
    EACH_PROCESS (p) {
        if (p->is_alive) continue;
        *p = (struct process){.is_alive = true,
                              .parent = parent,
                              .host = parent != NULL ? parent->host : 0,
                              .alarm_at = NEVER};
        return thread_new(p);
    }
    give_up("too many processes");
}

void process_strip(struct process *p, struct thread *survivor)
{
    EACH_THREAD (t)
        if (t->process == p && t != survivor) t->state = FREE;
    while (W->threads_used > 0 && W->threads[W->threads_used - 1].state == FREE)
        W->threads_used--;
    for (int fd = 0; fd < FDS_MAX; fd++) {
        if (p->fds[fd] != NULL) object_release(p->fds[fd]);
        p->fds[fd] = NULL;
    }
    p->handles_sigchld = false;
    wake_kernel();
}

void process_bury(struct process *p)
{
    process_strip(p, NULL);
    p->is_alive = false;
    wake(&W->child_key);
    if (p->parent != NULL && p->parent->handles_sigchld) process_signal(p->parent, SIGCHLD);
    EACH_PROCESS (child) {
        if (!child->is_alive || child->parent != p) continue;
        child->parent = NULL;
        process_signal(child, child->parent_death_signal);
    }
}

/* A killed process holds its file locks for a moment, so nobody runs until it is really gone. */
static void kill_and_bury(struct process *p)
{
    struct pollfd end = {.fd = KERNEL(pidfd_open, p->pid), .events = POLLIN};
    KERNEL(kill, p->pid, SIGKILL);
    while (KERNEL(poll, &end, 1, -1) != 1)
        continue;
    KERNEL(close, end.fd);
    process_bury(p);
}

/* Any other signal is raised by the process's main thread itself, when that next gets the baton. */
void process_signal(struct process *p, int number)
{
    if (number == 0) return;
    note("signal", p->pid * 100 + number, NULL, 0);
    if (number == SIGSTOP || number == SIGCONT) {
        p->is_paused = number == SIGSTOP;
    } else if (number == SIGKILL) {
        kill_and_bury(p);
    } else {
        p->signals |= 1ull << number;
        EACH_THREAD (t)
            if (t->state == BLOCKED && t->tid == p->pid) t->state = RUNNABLE;
    }
}
