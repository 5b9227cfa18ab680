/* tests/simulator/library.h: what the files of the preloaded library share. */
#ifndef MOON_SIMULATOR_LIBRARY_H
#define MOON_SIMULATOR_LIBRARY_H

#include "tests/simulator/world.h"

#include <dlfcn.h>
#include <fcntl.h>
#include <sys/uio.h>
#include <time.h>

/* Marks a function that replaces libc's, or that a driver calls. */
#define API __attribute__((visibility("default")))
/* Exports a function under another name too, or under one whose declaration it does not match. */
#define EXPORT_AS(name, function)                                                                  \
    API __typeof__(function) exported_##name __asm__(#name) __attribute__((alias(#function)))
/* The function of libc that this library has replaced. */
#define LIBC(name)                                                                                 \
    ({                                                                                             \
        static __typeof__(name) *found;                                                            \
        found != NULL ? found : (found = dlsym(RTLD_NEXT, #name));                                 \
    })

/* Turns the kernel's way of failing into libc's. */
static inline long result(long value)
{
    if (value >= 0 || value <= -4096) return value;
    errno = -value;
    return -1;
}

static inline uint64_t ns_of(const struct timespec *t)
{
    return t->tv_sec * SECOND + t->tv_nsec;
}

static inline struct timespec timespec_of(uint64_t ns)
{
    return (struct timespec){ns / SECOND, ns % SECOND};
}

/* ---- baton.c */

/* The calling thread. It is NULL once the thread has left the world. */
extern __thread struct thread *me;
/* Joins the world after exec. A function that may be called before the constructors begins with it. */
void attach(void);
/* Lets the calling thread use up some virtual time. */
void spend(uint64_t ns);
/* Gives up the baton until wake(key) or the deadline. Returns 0, ETIMEDOUT or EINTR. */
int block(const void *key, uint64_t deadline);
/* A point at which another thread may get its turn, or this one may stall as on a busy machine. */
void step(void);
/* The same if the caller is the program itself. A library may hold a hidden lock of libc. */
void step_if_in_program(const void *caller);
/* A new thread reports to its creator, and waits for its first turn. */
void arrive(struct thread *t);
/* The creator waits for that in real time. */
void await_arrival(struct thread *t);

/* ---- clocks.c */

uint64_t deadline_at(clockid_t clock, const struct timespec *at);
uint64_t deadline_in(const struct timespec *duration);
struct timespec wall_clock(void);
/* Before main(), the cycle counter stands still. */
void freeze_cycle_counter(void);
void thaw_cycle_counter(void);

/* ---- descriptors.c */

/* Returns NULL if the descriptor is a real one. */
struct object *object_of(int fd);
/* Makes a new descriptor stand for the object. `fd` may be the kernel's error. */
int install(long fd, struct object *o);
/* A read and a write that wait for the descriptor, and that switch threads only then. */
ssize_t read_real(int fd, void *bytes, size_t length);
ssize_t write_real(int fd, const void *bytes, size_t length);

/* ---- polling.c */

/* Waits as a blocking call on the descriptor would. Returns 0 if it is ready, or else -errno. */
int await_fd(int fd, short events, int flags);

/* ---- sockets.c */

uint32_t socket_readiness(const struct connection *c);

/* ---- files.c */

ssize_t write_to_file(int fd, const struct iovec *parts, int count, off_t offset);
void hook_stdio(void);

/* ---- statistics.c */

void forget_statistic(int fd);

#endif
