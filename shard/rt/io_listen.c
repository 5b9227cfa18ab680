/* shard/rt/io_listen.c: the listeners of both backends. They have their own epoll instance, on
 * which the backend waits as on any other descriptor, and they use accept4().
 *
 * io_uring could accept connections too, but its request holds the socket until the ring is torn
 * down, some time after the process has exited. A killed process would then keep listening
 * alongside its successor, and reset the clients that reached it. An epoll instance holds no
 * reference, so the port is free as soon as the process exits. */
#include "shard/rt/io_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include "shard/base/clock.h"
#include "shard/base/log.h"
#include "shard/base/mem.h"

/* The maximum number of connections that one listener accepts per io_turn(). */
#define ACCEPTS_MAX 128
#define EVENTS_MAX 32

struct io__listener {
    struct io_listener *owner; /* NULL once the listener is closed. The next io_turn() frees it. */
    struct io__listener *next;
    /* When to register the listener with epoll again after a failure, or 0 if it is registered. */
    uint64_t retry_ns;
    int fd;
};

int io__listeners_open(struct io__listeners *ls)
{
    ls->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    return ls->epoll_fd >= 0 ? 0 : -errno;
}

void io__listeners_close(struct io__listeners *ls)
{
    while (ls->first != NULL) {
        struct io__listener *l = ls->first;
        ls->first = l->next;
        if (l->owner != NULL) (void)close(l->fd);
        mem_free(MEM_RT, l, sizeof *l);
    }
    if (ls->epoll_fd >= 0) (void)close(ls->epoll_fd);
}

static int watch(const struct io__listeners *ls, struct io__listener *l, int how, uint32_t events)
{
    struct epoll_event ev = {.events = events, .data.ptr = l};
    return epoll_ctl(ls->epoll_fd, how, l->fd, &ev) == 0 ? 0 : -errno;
}

static void back_off(struct io__listeners *ls, struct io__listener *l, int err)
{
    log_warning("rt", "accept failed: %s{error}; trying again in %llu{ms} ms", strerror(err),
                IO__ACCEPT_RETRY_NS / 1000000);
    (void)watch(ls, l, EPOLL_CTL_MOD, 0);
    l->retry_ns = clock_mono_ns(&clock_real) + IO__ACCEPT_RETRY_NS;
    ls->dirty = true;
}

static uint32_t accept_all(struct io__listeners *ls, struct io__listener *l)
{
    uint32_t count = 0;
    while (l->owner != NULL && count < ACCEPTS_MAX) {
        int fd = accept4(l->fd, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
        if (fd >= 0) {
            count++;
            l->owner->on_accept(l->owner, fd);
            continue;
        }
        if (errno == EAGAIN) break;
        bool again = errno == EINTR || errno == ECONNABORTED;
        if (!again) {
            back_off(ls, l, errno);
            break;
        }
    }
    return count;
}

uint32_t io__accept(struct io__listeners *ls)
{
    struct epoll_event events[EVENTS_MAX];
    uint32_t count = 0;
    int n = epoll_wait(ls->epoll_fd, events, EVENTS_MAX, 0);
    for (int i = 0; i < n; i++)
        count += accept_all(ls, events[i].data.ptr);
    return count;
}

uint64_t io__listeners_start(struct io__listeners *ls)
{
    uint64_t wait_ns = UINT64_MAX;
    uint64_t now = clock_mono_ns(&clock_real);
    struct io__listener **link = &ls->first;
    ls->dirty = false;
    while (*link != NULL) {
        struct io__listener *l = *link;
        if (l->owner == NULL) {
            *link = l->next;
            mem_free(MEM_RT, l, sizeof *l);
            continue;
        }
        if (l->retry_ns > now) {
            ls->dirty = true;
            wait_ns = l->retry_ns - now < wait_ns ? l->retry_ns - now : wait_ns;
        } else if (l->retry_ns != 0) {
            (void)watch(ls, l, EPOLL_CTL_MOD, EPOLLIN);
            l->retry_ns = 0;
        }
        link = &l->next;
    }
    return wait_ns;
}

enum rc io__listen(struct io__listeners *ls, struct io_listener *owner, int fd)
{
    if (fcntl(fd, F_SETFL, O_NONBLOCK) != 0) return rc_from_errno(-errno);
    struct io__listener *l = mem_zalloc(MEM_RT, sizeof *l);
    *l = (struct io__listener){.owner = owner, .fd = fd, .next = ls->first};
    int err = watch(ls, l, EPOLL_CTL_ADD, EPOLLIN);
    if (err != 0) {
        mem_free(MEM_RT, l, sizeof *l);
        return rc_from_errno(err);
    }
    ls->first = l;
    owner->fd = fd;
    owner->backend[0] = (uint64_t)(uintptr_t)l;
    return RC_OK;
}

void io__unlisten(struct io__listeners *ls, struct io_listener *owner)
{
    struct io__listener *l = (void *)(uintptr_t)owner->backend[0];
    assert(l->owner == owner);
    (void)watch(ls, l, EPOLL_CTL_DEL, 0);
    (void)close(l->fd);
    /* Do not free the listener yet: an event of the current io_turn() may still point to it. */
    l->owner = NULL;
    ls->dirty = true;
    owner->fd = -1;
}
