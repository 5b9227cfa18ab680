/* shard/rt/io_epoll.c: the epoll backend, for kernels and containers that refuse io_uring. It has
 * the same batching and guarantees as the io_uring backend. One io_turn() is:
 *
 *   sends, closes → epoll_wait → receive into the buffer pool → callbacks
 *
 * Streams are registered once, edge-triggered, for both directions, so pausing and waiting to send
 * cost no system call. A stream that still has unread data stays on the `ready` list. Received
 * bytes are packed into one pool that is reset in each turn. When it is full, the remaining ready
 * streams come first in the next turn.
 *
 * epoll does not work for files, so helper threads run file operations and signal the same eventfd
 * as io_wake(). Only `inbox`, `outbox` and `quit` are shared, under `lock`. */
#include "shard/rt/io_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/mem.h"
#include "shard/base/thread.h"
#include "shard/rt/sock.h"

#define EPOLL_EVENTS_MAX 512
#define HELPER_STACK_BYTES (128u << 10)
#define READERS_MAX 8u

enum stream_state {
    SENDING = 1 << 0, /* on_sent has not been called yet. */
    BLOCKED = 1 << 1, /* The socket is full, and the stream waits for EPOLLOUT. */
    PAUSED = 1 << 2,
    CLOSING = 1 << 3,
    ENDED = 1 << 4,    /* on_close was called. */
    QUEUED = 1 << 5,   /* The stream is on the todo list. */
    READABLE = 1 << 6, /* The socket has not been drained since the last edge. */
    READY = 1 << 7,    /* The stream is on the ready list. */
    /* An EOF or an error follows the data, so a short read is not the last read. */
    HANGUP = 1 << 8,
};
/* Low bits of epoll_event.data.ptr tell what it points to. */
enum tag { TAG_STREAM, TAG_LISTENERS, TAG_WAKE };
#define TAG_MASK 3ull

/* A queue of file operations and the helper threads that run them. */
struct lane {
    struct epoll_io *io;
    pthread_cond_t work;
    struct io__ops inbox;
    uint32_t unfinished, threads;
    pthread_t thread[READERS_MAX];
};

struct epoll_io {
    struct io__base base;
    struct io__todo todo;
    struct io_stream *ready_head, *ready_tail; /* The list is linked through backend[0]. */
    struct io__listeners listeners;
    int epoll_fd, wake_fd;
    uint8_t *pool;
    size_t pool_bytes, pool_used, buffer_bytes;

    pthread_mutex_t lock;
    /* Reads overlap and never wait for a sync. All other operations run in order. */
    struct lane reads, others;
    struct io__ops outbox; /* finished operations, with their results in io__request.count */
    bool quit;
    struct epoll_event events[EPOLL_EVENTS_MAX];
};

static struct epoll_io *epoll_of(struct io *io)
{
    return (void *)io;
}

static void *tagged(const void *p, enum tag tag)
{
    assert(((uintptr_t)p & TAG_MASK) == 0);
    return (void *)((uintptr_t)p | (uintptr_t)tag);
}

/* ---- The helper threads */

static void *helper_main(void *arg)
{
    struct lane *l = arg;
    struct epoll_io *e = l->io;
    pthread_mutex_lock(&e->lock);
    while (true) {
        while (l->inbox.head == NULL && !e->quit)
            pthread_cond_wait(&l->work, &e->lock);
        struct io_op *op = io__ops_pop(&l->inbox);
        if (op == NULL) break; /* The helper was told to quit, and no request is left. */
        pthread_mutex_unlock(&e->lock);
        io__request(op)->count = (uint64_t)(int64_t)io__request_run(io__request(op));
        pthread_mutex_lock(&e->lock);
        bool first = e->outbox.head == NULL;
        io__ops_push(&e->outbox, op);
        l->unfinished--;
        if (first) io_wake(&e->base.io);
    }
    pthread_mutex_unlock(&e->lock);
    return NULL;
}

static int add_helper(struct lane *l)
{
    int rc = thread_start_with("disk", helper_main, l, &l->thread[l->threads],
                               (struct thread_opts){.stack_bytes = HELPER_STACK_BYTES});
    l->threads += rc == 0;
    return -rc;
}

static void lane_open(struct lane *l, struct epoll_io *e)
{
    l->io = e;
    io__ops_init(&l->inbox);
    pthread_cond_init(&l->work, NULL);
}

static void lane_close(struct lane *l)
{
    pthread_cond_broadcast(&l->work);
    for (uint32_t i = 0; i < l->threads; i++)
        pthread_join(l->thread[i], NULL);
    pthread_cond_destroy(&l->work);
}

static int helper_open(struct epoll_io *e)
{
    io__ops_init(&e->outbox);
    pthread_mutex_init(&e->lock, NULL);
    lane_open(&e->reads, e);
    lane_open(&e->others, e);
    return add_helper(&e->others);
}

static void helper_close(struct epoll_io *e)
{
    pthread_mutex_lock(&e->lock);
    e->quit = true;
    pthread_mutex_unlock(&e->lock);
    lane_close(&e->reads);
    lane_close(&e->others);
}

/* Returns the queue for an operation. Reader threads are started on demand; if none can be started,
 * reads share the queue of the other operations. */
static struct lane *lane_for(struct epoll_io *e, struct io_op *op)
{
    struct lane *l = &e->reads;
    if (io__request(op)->kind != IO__READ) return &e->others;
    if (l->unfinished >= l->threads && l->threads < READERS_MAX) (void)add_helper(l);
    return l->threads > 0 ? l : &e->others;
}

static void ops_start(struct epoll_io *e)
{
    if (e->base.ops.head == NULL) return;
    pthread_mutex_lock(&e->lock);
    for (struct io_op *op; (op = io__ops_pop(&e->base.ops)) != NULL;) {
        struct lane *l = lane_for(e, op);
        io__ops_push(&l->inbox, op);
        l->unfinished++;
        pthread_cond_signal(&l->work);
    }
    pthread_mutex_unlock(&e->lock);
}

static uint32_t ops_done(struct epoll_io *e)
{
    struct io__ops done;
    io__ops_init(&done);
    pthread_mutex_lock(&e->lock);
    done.head = e->outbox.head;
    io__ops_init(&e->outbox);
    pthread_mutex_unlock(&e->lock);
    uint32_t count = 0;
    for (struct io_op *op = io__ops_pop(&done); op != NULL; op = io__ops_pop(&done), count++)
        op->done(op, (int32_t)(int64_t)io__request(op)->count);
    return count;
}

/* ---- Sending on streams. */

static void stream_queue(struct epoll_io *e, struct io_stream *s)
{
    if (s->state & QUEUED) return;
    s->state |= QUEUED;
    io__todo_push(&e->todo, s);
}

static void stream_sent(struct io_stream *s, int32_t err)
{
    s->state &= ~(uint32_t)SENDING;
    s->events->on_sent(s, err);
}

static void send_some(struct epoll_io *e, struct io_stream *s)
{
    size_t share = IO__SEND_BYTES_MAX;
    while (s->send_left > 0 && share > 0) {
        size_t len = s->send_left < share ? s->send_left : share;
        ssize_t n = send(s->fd, s->send_data, len, MSG_NOSIGNAL | MSG_DONTWAIT);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0 && errno == EAGAIN) {
            s->state |= BLOCKED;
            return;
        }
        if (n < 0) {
            stream_sent(s, -errno);
            return;
        }
        s->send_data += n;
        s->send_left -= (size_t)n;
        share -= (size_t)n;
    }
    if (s->send_left == 0)
        stream_sent(s, 0);
    else
        stream_queue(e, s);
}

static void stream_finish(struct epoll_io *e, struct io_stream *s)
{
    /* Unregister explicitly. After close() alone, a copy of the descriptor in a forked child would
     * keep producing events. */
    (void)epoll_ctl(e->epoll_fd, EPOLL_CTL_DEL, s->fd, NULL);
    (void)close(s->fd);
    s->fd = -1;
    s->events->on_gone(s);
}

static uint32_t streams_start(struct epoll_io *e)
{
    uint32_t count = 0;
    /* Streams that the callbacks queue are handled in the next io_turn(). */
    struct io__todo todo = e->todo;
    e->todo = (struct io__todo){0};
    for (struct io_stream *s = io__todo_pop(&todo); s != NULL; s = io__todo_pop(&todo), count++) {
        s->state &= ~(uint32_t)QUEUED;
        if (!(s->state & CLOSING)) {
            if ((s->state & SENDING) && !(s->state & BLOCKED)) send_some(e, s);
        } else if (s->state & READY) {
            /* The stream is still on the ready list, which drops it during this io_turn(). Finish
             * closing it in the next. */
            stream_queue(e, s);
        } else {
            stream_finish(e, s);
        }
    }
    return count;
}

/* ---- Receiving on streams. */

static struct io_stream *ready_next(const struct io_stream *s)
{
    return (void *)(uintptr_t)s->backend[0];
}

static void ready_push(struct epoll_io *e, struct io_stream *s)
{
    if (s->state & READY) return;
    s->state |= READY;
    s->backend[0] = 0;
    if (e->ready_head == NULL)
        e->ready_head = s;
    else
        e->ready_tail->backend[0] = (uint64_t)(uintptr_t)s;
    e->ready_tail = s;
}

static bool wants_data(const struct io_stream *s)
{
    return (s->state & READABLE) && !(s->state & (PAUSED | CLOSING | ENDED));
}

static void stream_ended(struct io_stream *s, int32_t err)
{
    s->state = (s->state | ENDED) & ~(uint32_t)READABLE;
    s->events->on_close(s, err);
}

/* Receives from one socket, up to a connection's byte limit for one event-loop iteration. */
static void recv_some(struct epoll_io *e, struct io_stream *s)
{
    size_t share =
        ITERATION_CONN_BYTES_MAX > e->buffer_bytes ? ITERATION_CONN_BYTES_MAX : e->buffer_bytes;
    while (wants_data(s) && share > 0 && e->pool_used < e->pool_bytes) {
        uint8_t *into = e->pool + e->pool_used;
        size_t cap = e->pool_bytes - e->pool_used;
        if (cap > e->buffer_bytes) cap = e->buffer_bytes;
        if (cap > share) cap = share;
        ssize_t n = recv(s->fd, into, cap, MSG_DONTWAIT);
        if (n < 0 && errno == EINTR) continue;
        if (n < 0 && errno == EAGAIN) {
            s->state &= ~(uint32_t)READABLE;
            return;
        }
        if (n <= 0) {
            stream_ended(s, n < 0 ? -errno : 0);
            return;
        }
        if ((size_t)n < cap && !(s->state & HANGUP)) s->state &= ~(uint32_t)READABLE;
        share -= (size_t)n;
        e->pool_used += ((size_t)n + 63) & ~(size_t)63; /* Two streams never share a cache line. */
        s->events->on_data(s, into, (size_t)n);
    }
}

/* Serves each currently ready stream once. Streams that could not be served stay at the front of
 * the list. */
static uint32_t ready_run(struct epoll_io *e)
{
    uint32_t count = 0;
    struct io_stream *last = e->ready_tail;
    while (e->ready_head != NULL && e->pool_used < e->pool_bytes) {
        struct io_stream *s = e->ready_head;
        e->ready_head = ready_next(s);
        s->state &= ~(uint32_t)READY;
        if (wants_data(s)) {
            recv_some(e, s);
            count++;
            if (wants_data(s)) ready_push(e, s);
        }
        if (s == last) break;
    }
    return count;
}

static void on_stream_event(struct epoll_io *e, struct io_stream *s, uint32_t events)
{
    if (s->state & CLOSING) return;
    if (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR)) s->state |= HANGUP;
    if (events & (EPOLLIN | EPOLLRDHUP | EPOLLHUP | EPOLLERR)) {
        s->state |= READABLE;
        if (wants_data(s)) ready_push(e, s);
    }
    if ((events & (EPOLLOUT | EPOLLHUP | EPOLLERR)) && (s->state & BLOCKED)) {
        s->state &= ~(uint32_t)BLOCKED;
        send_some(e, s);
    }
}

static enum rc epoll_stream_open(struct io *io, struct io_stream *s, int fd)
{
    assert(fd >= 0);
    s->fd = fd;
    s->state = 0;
    s->slot = 0;
    s->send_data = NULL;
    s->send_left = 0;
    struct epoll_event ev = {.events = EPOLLIN | EPOLLOUT | EPOLLRDHUP | EPOLLET,
                             .data.ptr = tagged(s, TAG_STREAM)};
    if (epoll_ctl(epoll_of(io)->epoll_fd, EPOLL_CTL_ADD, fd, &ev) != 0)
        return rc_from_errno(-errno);
    return RC_OK;
}

static void epoll_stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    assert(len > 0);
    assert(!(s->state & (SENDING | CLOSING)));
    s->send_data = data;
    s->send_left = len;
    s->state |= SENDING;
    stream_queue(epoll_of(io), s);
}

static void epoll_stream_pause(struct io *io, struct io_stream *s)
{
    (void)io;
    s->state |= PAUSED;
}

static void epoll_stream_resume(struct io *io, struct io_stream *s)
{
    s->state &= ~(uint32_t)PAUSED;
    if (wants_data(s)) ready_push(epoll_of(io), s);
}

static void epoll_stream_close(struct io *io, struct io_stream *s)
{
    assert(!(s->state & CLOSING));
    s->state |= CLOSING;
    stream_queue(epoll_of(io), s);
}

static bool epoll_stream_is_still(struct io *io, const struct io_stream *s)
{
    (void)io;
    return (s->state & ~(uint32_t)READABLE) == PAUSED;
}

static void epoll_stream_detach(struct io *io, struct io_stream *s)
{
    assert(epoll_stream_is_still(io, s));
    (void)epoll_ctl(epoll_of(io)->epoll_fd, EPOLL_CTL_DEL, s->fd, NULL);
}

static int64_t epoll_stream_peek(struct io *io, struct io_stream *s, void *into, size_t len)
{
    (void)io;
    return sock_peek(s->fd, into, len);
}

static void epoll_stream_take(struct io *io, struct io_stream *s, void *into, size_t len)
{
    (void)io;
    sock_take(s->fd, into, len);
}

static enum rc epoll_listen(struct io *io, struct io_listener *owner, int fd)
{
    return io__listen(&epoll_of(io)->listeners, owner, fd);
}

static void epoll_unlisten(struct io *io, struct io_listener *owner)
{
    io__unlisten(&epoll_of(io)->listeners, owner);
}

/* ---- One turn of the event loop. */

static uint32_t on_wake(struct epoll_io *e)
{
    uint64_t count = 0;
    ssize_t n = read(e->wake_fd, &count, sizeof count);
    assert(n == sizeof count || errno == EAGAIN);
    return 1 + ops_done(e);
}

static uint32_t on_event(struct epoll_io *e, const struct epoll_event *ev)
{
    uintptr_t p = (uintptr_t)ev->data.ptr;
    void *target = (void *)(p & ~(uintptr_t)TAG_MASK);
    switch ((enum tag)(p & TAG_MASK)) {
    case TAG_STREAM:
        on_stream_event(e, target, ev->events);
        return 1;
    case TAG_LISTENERS:
        return io__accept(&e->listeners);
    case TAG_WAKE:
        return on_wake(e);
    }
    assert(false && "event of a descriptor that nobody registered");
    return 0;
}

static int wait_events(struct epoll_io *e, int64_t timeout_us)
{
    struct timespec ts = {.tv_sec = timeout_us / 1000000, .tv_nsec = timeout_us % 1000000 * 1000};
    int n =
        epoll_pwait2(e->epoll_fd, e->events, EPOLL_EVENTS_MAX, timeout_us < 0 ? NULL : &ts, NULL);
    /* The kernel is older than 5.11, or a seccomp filter does not know the call. */
    if (n < 0 && (errno == ENOSYS || errno == EPERM)) {
        int64_t ms = timeout_us < 0 ? -1 : (timeout_us + 999) / 1000;
        n = epoll_wait(e->epoll_fd, e->events, EPOLL_EVENTS_MAX,
                       ms > INT32_MAX ? INT32_MAX : (int)ms);
    }
    assert(n >= 0 || errno == EINTR);
    return n < 0 ? 0 : n;
}

static uint32_t epoll_turn(struct io *io, int64_t timeout_us)
{
    struct epoll_io *e = epoll_of(io);
    e->pool_used = 0;
    uint32_t count = streams_start(e);
    io->asked = false;
    ops_start(e);
    if (unlikely(e->listeners.dirty)) {
        uint64_t wait_ns = io__listeners_start(&e->listeners);
        int64_t wait_us = (int64_t)(wait_ns / 1000) + 1;
        if (wait_ns != UINT64_MAX && (timeout_us < 0 || timeout_us > wait_us)) timeout_us = wait_us;
    }
    if (e->todo.head != NULL || e->ready_head != NULL || count > 0) timeout_us = 0;
    io_leave(io);
    int n = wait_events(e, timeout_us);
    io_back(io);
    for (int i = 0; i < n; i++)
        count += on_event(e, &e->events[i]);
    return count + ready_run(e);
}

static void epoll_wake(struct io *io)
{
    uint64_t one = 1;
    ssize_t n = write(epoll_of(io)->wake_fd, &one, sizeof one);
    assert(n == sizeof one);
}

/* ---- Opening and freeing the backend */

static void epoll_release(struct epoll_io *e)
{
    io__listeners_close(&e->listeners);
    if (e->epoll_fd >= 0) (void)close(e->epoll_fd);
    if (e->wake_fd >= 0) (void)close(e->wake_fd);
    if (e->pool != NULL) munmap(e->pool, e->pool_bytes);
    mem_free(MEM_RT, e, sizeof *e);
}

static void epoll_free(struct io *io)
{
    struct epoll_io *e = epoll_of(io);
    helper_close(e);
    pthread_mutex_destroy(&e->lock);
    epoll_release(e);
}

static const struct io_ops epoll_ops = {
    .kind = IO_EPOLL,
    .free = epoll_free,
    .turn = epoll_turn,
    .wake = epoll_wake,
    .stream_open = epoll_stream_open,
    .stream_send = epoll_stream_send,
    .stream_pause = epoll_stream_pause,
    .stream_resume = epoll_stream_resume,
    .stream_close = epoll_stream_close,
    .stream_is_still = epoll_stream_is_still,
    .stream_detach = epoll_stream_detach,
    .stream_peek = epoll_stream_peek,
    .stream_take = epoll_stream_take,
    .listen = epoll_listen,
    .unlisten = epoll_unlisten,
    IO__FILE_OPS,
};

static int watch(const struct epoll_io *e, int fd, enum tag tag)
{
    struct epoll_event in = {.events = EPOLLIN, .data.ptr = tagged(NULL, tag)};
    return epoll_ctl(e->epoll_fd, EPOLL_CTL_ADD, fd, &in) == 0 ? 0 : -errno;
}

static int descriptors_open(struct epoll_io *e, const struct io_opts *opts)
{
    e->buffer_bytes = opts->buffer_bytes;
    e->pool_bytes = (size_t)opts->buffers * opts->buffer_bytes;
    void *pool =
        mmap(NULL, e->pool_bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (pool == MAP_FAILED) return -errno;
    e->pool = pool;
    e->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (e->wake_fd < 0) return -errno;
    e->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    if (e->epoll_fd < 0) return -errno;
    int rc = io__listeners_open(&e->listeners);
    if (rc == 0) rc = watch(e, e->listeners.epoll_fd, TAG_LISTENERS);
    return rc == 0 ? watch(e, e->wake_fd, TAG_WAKE) : rc;
}

enum rc io__epoll_open(const struct io_opts *opts, struct io **out)
{
    struct epoll_io *e = mem_zalloc(MEM_RT, sizeof *e);
    e->base.io.ops = &epoll_ops;
    e->epoll_fd = -1;
    e->wake_fd = -1;
    e->listeners.epoll_fd = -1;
    io__ops_init(&e->base.ops);
    int rc = descriptors_open(e, opts);
    if (rc == 0) rc = helper_open(e);
    if (rc < 0) {
        epoll_release(e);
        return rc_from_errno(rc);
    }
    *out = &e->base.io;
    return RC_OK;
}
