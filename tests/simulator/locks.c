/* tests/simulator/locks.c: mutexes, condition variables, semaphores and their kin. One thread runs
 * at a time, so plain counters inside libc's types are enough. */
#include "tests/simulator/library.h"

#include <semaphore.h>

/* Addresses repeat between processes, so the key of a wait includes the process. */
static const void *key_of(const void *address)
{
    attach();
    return (void *)((uint64_t)address | (uint64_t)(W->running->process - W->processes + 1) << 48);
}

static int wait_on(const void *address, uint64_t deadline)
{
    const void *key = key_of(address);
    if (me == NULL) give_up("a thread that has ended waits for a lock");
    return block(key, deadline);
}

/* ---- Mutexes. `__count` is the depth, `__nusers` counts the waiters, and the list names the owner. */

API int pthread_mutex_trylock(pthread_mutex_t *mutex)
{
    struct __pthread_mutex_s *m = &mutex->__data;
    void *self = (void *)pthread_self();
    bool may_nest = (m->__kind & 3) == PTHREAD_MUTEX_RECURSIVE && m->__list.__next == self;
    if (m->__count > 0 && !may_nest) return EBUSY;
    m->__count++;
    m->__list.__next = self;
    return 0;
}

API int pthread_mutex_lock(pthread_mutex_t *mutex)
{
    step_if_in_program(__builtin_return_address(0));
    while (pthread_mutex_trylock(mutex) != 0) {
        mutex->__data.__nusers++;
        wait_on(mutex, NEVER);
        mutex->__data.__nusers--;
    }
    return 0;
}

API int pthread_mutex_unlock(pthread_mutex_t *mutex)
{
    if (--mutex->__data.__count == 0 && mutex->__data.__nusers > 0) wake(key_of(mutex));
    return 0;
}

/* ---- Condition variables. One holds nothing but the id of its clock. */

API int pthread_cond_init(pthread_cond_t *cond, const pthread_condattr_t *attributes)
{
    memset(cond, 0, sizeof *cond);
    return attributes != NULL ? pthread_condattr_getclock(attributes, (clockid_t *)cond) : 0;
}

API int pthread_cond_destroy(pthread_cond_t *cond)
{
    return 0;
}

API int pthread_cond_clockwait(pthread_cond_t *cond, pthread_mutex_t *mutex, clockid_t clock,
                               const struct timespec *at)
{
    pthread_mutex_unlock(mutex);
    int why = wait_on(cond, deadline_at(clock, at));
    pthread_mutex_lock(mutex);
    return why == ETIMEDOUT ? ETIMEDOUT : 0;
}

API int pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *mutex,
                               const struct timespec *at)
{
    return pthread_cond_clockwait(cond, mutex, *(clockid_t *)cond, at);
}

API int pthread_cond_wait(pthread_cond_t *cond, pthread_mutex_t *mutex)
{
    return pthread_cond_clockwait(cond, mutex, CLOCK_MONOTONIC, NULL);
}

API int pthread_cond_broadcast(pthread_cond_t *cond)
{
    wake(key_of(cond));
    return 0;
}

API int pthread_cond_signal(pthread_cond_t *cond)
{
    const void *key = key_of(cond);
    struct thread *first = NULL;
    EACH_THREAD (t) {
        if (t->state != BLOCKED || t->key != key) continue;
        if (first == NULL || t->blocked_order < first->blocked_order) first = t;
    }
    if (first != NULL) first->state = RUNNABLE;
    return 0;
}

/* ---- Read-write locks */

struct rwlock {
    /* -1 while a writer holds it. */
    int readers;
    bool is_awaited;
};

static void await_rwlock(struct rwlock *lock)
{
    lock->is_awaited = true;
    wait_on(lock, NEVER);
}

API int pthread_rwlock_rdlock(pthread_rwlock_t *pointer)
{
    struct rwlock *lock = (void *)pointer;
    while (lock->readers < 0)
        await_rwlock(lock);
    lock->readers++;
    return 0;
}

API int pthread_rwlock_wrlock(pthread_rwlock_t *pointer)
{
    struct rwlock *lock = (void *)pointer;
    while (lock->readers != 0)
        await_rwlock(lock);
    lock->readers = -1;
    return 0;
}

API int pthread_rwlock_unlock(pthread_rwlock_t *pointer)
{
    struct rwlock *lock = (void *)pointer;
    if (--lock->readers > 0) return 0;
    if (lock->is_awaited) wake(key_of(lock));
    *lock = (struct rwlock){0};
    return 0;
}

/* ---- Semaphores */

API int sem_init(sem_t *semaphore, int is_shared, unsigned value)
{
    *(unsigned *)semaphore = value;
    return 0;
}

API int sem_post(sem_t *semaphore)
{
    ++*(unsigned *)semaphore;
    wake(key_of(semaphore));
    return 0;
}

API int sem_trywait(sem_t *semaphore)
{
    if (*(unsigned *)semaphore == 0) return result(-EAGAIN);
    --*(unsigned *)semaphore;
    return 0;
}

API int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *at)
{
    for (int why = 0; sem_trywait(semaphore) != 0; why = wait_on(semaphore, deadline_at(clock, at)))
        if (why != 0) return result(-why);
    return 0;
}

API int sem_timedwait(sem_t *semaphore, const struct timespec *at)
{
    return sem_clockwait(semaphore, CLOCK_REALTIME, at);
}

API int sem_wait(sem_t *semaphore)
{
    return sem_clockwait(semaphore, CLOCK_MONOTONIC, NULL);
}

/* ---- Barriers */

struct barrier {
    unsigned size, waiting, round;
};

API int pthread_barrier_init(pthread_barrier_t *pointer, const pthread_barrierattr_t *attributes,
                             unsigned size)
{
    *(struct barrier *)pointer = (struct barrier){.size = size};
    return 0;
}

API int pthread_barrier_destroy(pthread_barrier_t *pointer)
{
    return 0;
}

API int pthread_barrier_wait(pthread_barrier_t *pointer)
{
    struct barrier *b = (void *)pointer;
    unsigned round = b->round;
    if (++b->waiting == b->size) {
        *b = (struct barrier){.size = b->size, .round = round + 1};
        wake(key_of(b));
        return PTHREAD_BARRIER_SERIAL_THREAD;
    }
    while (b->round == round)
        wait_on(b, NEVER);
    return 0;
}

/* ---- Initialization. Its function may reach a switching point. */

API int pthread_once(pthread_once_t *once, void (*run)(void))
{
    enum { NOT_BEGUN = PTHREAD_ONCE_INIT, RUNS, DONE };
    while (*once == RUNS)
        wait_on(once, NEVER);
    if (*once == DONE) return 0;
    *once = RUNS;
    run();
    *once = DONE;
    wake(key_of(once));
    return 0;
}
