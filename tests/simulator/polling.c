/* tests/simulator/polling.c: poll, select and epoll, for simulated and real descriptors alike. */
#include "tests/simulator/library.h"

#include <sys/epoll.h>
#include <sys/select.h>

/* A real descriptor can also change by a call that is not simulated, so it is looked at this often. */
#define LOOK_AGAIN (50 * MS)
/* A poll that does not wait takes this long, so that a busy loop lets others run. */
#define SPIN_NS (5 * US)

static uint32_t readiness(const struct object *o)
{
    if (o->kind == EVENTFD) return POLLOUT | (o->count > 0 ? POLLIN : 0);
    if (o->kind == LISTENER) return o->backlog != NULL ? POLLIN : 0;
    if (o->kind == SOCKET) return socket_readiness(&o->tcp);
    for (const struct watch *w = o->ready; w != NULL; w = w->next)
        if (readiness(w->object) & w->events) return POLLIN;
    return 0;
}

static int block_for_descriptors(const void *key, uint64_t end, bool has_real_ones)
{
    me->waits_for_kernel = has_real_ones;
    int why = block(key, has_real_ones ? MIN(end, W->now + LOOK_AGAIN) : end);
    me->waits_for_kernel = false;
    return why;
}

static uint64_t deadline_in_ms(int ms)
{
    attach();
    return ms < 0 ? NEVER : W->now + ms * MS;
}

static uint64_t deadline_in_timeval(const struct timeval *t)
{
    return deadline_in(t != NULL ? &(struct timespec){t->tv_sec, t->tv_usec * US} : NULL);
}

/* ---- poll and select */

static bool is_ready(struct pollfd *p)
{
    struct object *o = object_of(p->fd);
    if (o != NULL)
        p->revents = readiness(o) & (p->events | POLLERR | POLLHUP);
    else
        KERNEL(poll, p, 1, 0);
    return p->revents != 0;
}

/* Returns the number of ready descriptors, or -EINTR. */
static int poll_until(struct pollfd *fds, nfds_t count, uint64_t end)
{
    for (;;) {
        int ready = 0;
        bool has_real_ones = false;
        for (struct pollfd *p = fds; p < fds + count; p++) {
            struct object *o = object_of(p->fd);
            ready += is_ready(p);
            has_real_ones |= o == NULL && p->fd >= 0;
            if (o != NULL && count > 1) o->is_polled = true;
        }
        if (ready > 0 || W->now >= end) return ready;
        const void *key = count == 1 ? (void *)object_of(fds->fd) : &W->poll_key;
        if (block_for_descriptors(key, end, has_real_ones) == EINTR) return -EINTR;
    }
}

int await_fd(int fd, short events, int flags)
{
    struct pollfd p = {.fd = fd, .events = events};
    if (is_ready(&p)) return 0;
    if (flags & MSG_DONTWAIT || KERNEL(fcntl, fd, F_GETFL) & O_NONBLOCK) return -EAGAIN;
    struct timeval limit = {0};
    KERNEL(getsockopt, fd, SOL_SOCKET, events == POLLIN ? SO_RCVTIMEO : SO_SNDTIMEO, &limit,
           &(socklen_t){sizeof limit});
    bool has_limit = limit.tv_sec != 0 || limit.tv_usec != 0;
    int ready = poll_until(&p, 1, deadline_in_timeval(has_limit ? &limit : NULL));
    return ready > 0 ? 0 : ready < 0 ? ready : -EAGAIN;
}

API int poll(struct pollfd *fds, nfds_t count, int ms)
{
    step();
    return result(poll_until(fds, count, deadline_in_ms(ms)));
}
EXPORT_AS(__poll_chk, poll);

API int ppoll(struct pollfd *fds, nfds_t count, const struct timespec *limit, const sigset_t *mask)
{
    step();
    return result(poll_until(fds, count, deadline_in(limit)));
}

API int select(int limit, fd_set *in, fd_set *out, fd_set *odd, struct timeval *timeout)
{
    struct pollfd fds[FD_SETSIZE];
    int count = 0, ready = 0;
    for (int fd = 0; fd < limit; fd++) {
        short events = (in != NULL && FD_ISSET(fd, in) ? POLLIN : 0) |
                       (out != NULL && FD_ISSET(fd, out) ? POLLOUT : 0);
        if (events != 0) fds[count++] = (struct pollfd){.fd = fd, .events = events};
    }
    step();
    if (poll_until(fds, count, deadline_in_timeval(timeout)) < 0) return result(-EINTR);
    for (struct pollfd *p = fds; p < fds + count; p++) {
        if (in != NULL && !(p->revents & (POLLIN | POLLHUP | POLLERR))) FD_CLR(p->fd, in);
        if (out != NULL && !(p->revents & (POLLOUT | POLLERR))) FD_CLR(p->fd, out);
        ready += (in != NULL && FD_ISSET(p->fd, in)) + (out != NULL && FD_ISSET(p->fd, out));
    }
    if (odd != NULL) FD_ZERO(odd);
    return ready;
}

/* ---- epoll */

/* Moon then takes epoll. */
API int io_uring_queue_init_params(unsigned entries, void *ring, void *parameters)
{
    return -ENOSYS;
}

API int epoll_create1(int flags)
{
    attach();
    return install(KERNEL(epoll_create1, flags), object_new(EPOLL, me->process->host));
}

API int epoll_create(int size)
{
    return epoll_create1(0);
}

/* Real descriptors go into the real epoll, and so do nested epolls, which may get some. */
static long control_real_epoll(int epoll_fd, int op, int fd, struct epoll_event *event)
{
    long error = KERNEL(epoll_ctl, epoll_fd, op, fd, event);
    struct object *nested = object_of(fd);
    int sign = (op == EPOLL_CTL_ADD) - (op == EPOLL_CTL_DEL);
    for (struct object *e = object_of(epoll_fd); error == 0 && e != NULL; e = e->watches[0].epoll) {
        e->real_fds += sign * (nested != NULL ? nested->real_fds : 1);
        wake(e);
    }
    return error;
}

static struct watch *watch_of(struct object *o, const struct object *epoll)
{
    EACH_WATCH (w, o)
        if (w->epoll == epoll) return w;
    return NULL;
}

API int epoll_ctl(int epoll_fd, int op, int fd, struct epoll_event *event)
{
    struct object *epoll = object_of(epoll_fd), *o = object_of(fd);
    long error = o == NULL || o->kind == EPOLL ? control_real_epoll(epoll_fd, op, fd, event) : 0;
    if (o == NULL || error != 0) return result(error);
    struct watch *w = watch_of(o, epoll);
    if ((w != NULL) == (op == EPOLL_CTL_ADD)) return result(w != NULL ? -EEXIST : -ENOENT);
    if (w == NULL && (w = watch_of(o, NULL)) == NULL) give_up("too many epolls watch one socket");
    watch_dequeue(w);
    *w = (struct watch){0};
    if (op == EPOLL_CTL_DEL) return 0;
    *w = (struct watch){.epoll = epoll,
                        .object = o,
                        .events = event->events | POLLERR | POLLHUP,
                        .data = event->data.u64};
    object_notify(o);
    return 0;
}

/* A watch stays in the list while it is ready, unless it is edge-triggered. */
static int collect_events(int fd, struct epoll_event *out, int size)
{
    struct object *epoll = object_of(fd);
    int count = epoll->real_fds > 0 ? KERNEL(epoll_wait, fd, out, size, 0) : 0;
    for (struct watch *w = epoll->ready, *next; w != NULL && count < size; w = next) {
        uint32_t events = readiness(w->object) & w->events;
        next = w->next;
        if (events != 0) out[count++] = (struct epoll_event){events, {.u64 = w->data}};
        if (events == 0 || w->events & EPOLLET) watch_dequeue(w);
    }
    return count;
}

static int epoll_until(int fd, struct epoll_event *out, int size, uint64_t end)
{
    struct object *epoll = object_of(fd);
    for (bool has_waited = false;; has_waited = true) {
        step();
        int count = collect_events(fd, out, size);
        if (count > 0 || (has_waited && W->now >= end)) return count;
        if (W->now >= end) end = W->now + SPIN_NS;
        if (block_for_descriptors(epoll, end, epoll->real_fds > 0) == EINTR) return result(-EINTR);
    }
}

API int epoll_wait(int fd, struct epoll_event *out, int size, int ms)
{
    return epoll_until(fd, out, size, deadline_in_ms(ms));
}

API int epoll_pwait2(int fd, struct epoll_event *out, int size, const struct timespec *limit,
                     const sigset_t *mask)
{
    return epoll_until(fd, out, size, deadline_in(limit));
}
