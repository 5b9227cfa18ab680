/* shard/rt/io_uring.c: the io_uring backend. It has one ring per thread, and calls io_uring_enter
 * once per io_turn():
 *
 *   return the last turn's receive buffers → start queued work → enter (submit + wait) → reap
 *
 * The owner's calls only mark the stream and put it on `todo`. The next turn compares the stream's
 * wanted state with its operations in flight (stream_start) and submits the difference. So no call
 * can fail for lack of a submission entry, and cancel, resume and close need no protocol of their
 * own.
 *
 * Completions carry the address of their stream or op with a tag in the low three bits. A stream is
 * released (on_gone) only when neither its receive nor its send is in the kernel.
 *
 * Sockets must be blocking here: on O_NONBLOCK ones the kernel answers EAGAIN instead of
 * waiting. */
#include "shard/rt/io_priv.h"

#include <errno.h>
#include <fcntl.h>
#include <liburing.h>
#include <poll.h>
#include <sys/eventfd.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/mem.h"
#include "shard/rt/io_pace.h"
#include "shard/rt/io_uring_compat.h"
#include "shard/rt/sock.h"

/* The maximum size of the fixed-file table, whose entries take 8-16 bytes of kernel memory. Further
 * connections use their plain descriptors. */
#define URING_FIXED_MAX 16384u
#define URING_CQ_MIN 8192u
#define URING_GROUP 0 /* the ID of the only buffer group */
#define SLOT_NONE UINT32_MAX

enum tag { TAG_RECV, TAG_SEND, TAG_ACCEPT, TAG_OP, TAG_WAKE, TAG_IGNORE };
#define TAG_MASK 7ull

enum stream_state {
    RECEIVING = 1 << 0,   /* A receive is in the kernel. */
    SENDING = 1 << 1,     /* on_sent has not been called yet. */
    SEND_FLYING = 1 << 2, /* A send is in the kernel. */
    PAUSED = 1 << 3,
    CLOSING = 1 << 4,
    ENDED = 1 << 5,  /* on_close was called. */
    QUEUED = 1 << 6, /* The stream is on `todo` or `starved`. */
    RECV_CANCELLED = 1 << 7,
    NEW = 1 << 9,         /* The stream has no entry in the fixed-file table yet. */
    PACED = 1 << 10,      /* Each receive takes one buffer. Otherwise it is multishot. */
    OUTDATED = 1 << 11,   /* The receive in the kernel must be replaced by a new one. */
    RECEIVED = 1 << 12,   /* The latest receive has delivered data. */
    PACED_ONCE = 1 << 13, /* As PACED, for the next receive. */
};

struct uring {
    struct io__base base;
    struct io_uring ring;
    unsigned enter_flags;
    struct io__todo todo;
    struct io__todo starved; /* These have found no receive buffer, so they go before `todo`. */
    struct io__listeners listeners;
    /* Whether a listener was ever added, and whether the poll for new connections is in the
     * kernel. */
    bool accepts, accept_armed;

    struct io_uring_buf_ring *buf_ring;
    uint8_t *buffers;
    uint32_t buffer_count, buffer_bytes;
    uint16_t *used; /* The IDs of the receive buffers passed to on_data in the current io_turn(). */
    uint32_t used_count;

    uint16_t *free_slots; /* a stack of the free entries of the fixed-file table */
    uint32_t free_count, fixed_count;
    int wake_fd;
    bool wake_armed;
};

static struct uring *uring_of(struct io *io)
{
    return (void *)io;
}

static uint64_t tagged(const void *p, enum tag tag)
{
    assert(((uintptr_t)p & TAG_MASK) == 0);
    return (uint64_t)(uintptr_t)p | (uint64_t)tag;
}

/* Returns a submission entry, or NULL if the ring is full and the kernel accepts no more now. The
 * caller tries again in the next io_turn(). */
static struct io_uring_sqe *take_sqe(struct uring *u, uint64_t user_data)
{
    struct io_uring_sqe *sqe = io_uring_get_sqe(&u->ring);
    if (unlikely(sqe == NULL)) {
        (void)io_uring_submit(&u->ring);
        sqe = io_uring_get_sqe(&u->ring);
        if (sqe == NULL) return NULL;
    }
    sqe->user_data = user_data; /* The io_uring_prep functions do not overwrite user_data. */
    return sqe;
}

/* ---- Streams */

static void stream_queue(struct uring *u, struct io_stream *s)
{
    if (s->state & QUEUED) return;
    s->state |= QUEUED;
    io__todo_push(&u->todo, s);
}

static void sqe_target(struct io_uring_sqe *sqe, const struct io_stream *s)
{
    if (s->slot == SLOT_NONE) return;
    sqe->fd = (int)s->slot;
    sqe->flags |= IOSQE_FIXED_FILE;
}

static bool start_recv(struct uring *u, struct io_stream *s)
{
    struct io_uring_sqe *sqe = take_sqe(u, tagged(s, TAG_RECV));
    if (sqe == NULL) return false;
    if (unlikely(s->state & (PACED | PACED_ONCE)))
        io_uring_prep_recv(sqe, s->fd, NULL, 0, 0);
    else
        io_uring_prep_recv_multishot(sqe, s->fd, NULL, 0, 0);
    sqe_target(sqe, s);
    sqe->flags |= IOSQE_BUFFER_SELECT;
    sqe->buf_group = URING_GROUP;
    s->state =
        (s->state | RECEIVING) & ~(uint32_t)(RECV_CANCELLED | OUTDATED | RECEIVED | PACED_ONCE);
    return true;
}

static bool start_send(struct uring *u, struct io_stream *s)
{
    struct io_uring_sqe *sqe = take_sqe(u, tagged(s, TAG_SEND));
    if (sqe == NULL) return false;
    size_t len = s->send_left < IO__SEND_BYTES_MAX ? s->send_left : IO__SEND_BYTES_MAX;
    /* With MSG_WAITALL, the kernel continues a partial send on its own. */
    io_uring_prep_send(sqe, s->fd, s->send_data, len, MSG_NOSIGNAL | MSG_WAITALL);
    sqe_target(sqe, s);
    s->state |= SEND_FLYING;
    return true;
}

static bool start_cancel(struct uring *u, struct io_stream *s, enum tag tag, uint32_t mark)
{
    struct io_uring_sqe *sqe = take_sqe(u, tagged(NULL, TAG_IGNORE));
    if (sqe == NULL) return false;
    io_uring_prep_cancel64(sqe, tagged(s, tag), 0);
    sqe->flags |= IOSQE_CQE_SKIP_SUCCESS;
    s->state |= mark;
    return true;
}

/* Registers the socket in the fixed-file table. Only the ring's own thread may do that, so it is
 * deferred to the stream's first io_turn(). */
static void slot_take(struct uring *u, struct io_stream *s)
{
    s->state &= ~(uint32_t)NEW;
    if (u->free_count == 0) return;
    uint32_t slot = u->free_slots[u->free_count - 1];
    if (io_uring_register_files_update(&u->ring, slot, &s->fd, 1) != 1) return;
    s->slot = slot;
    u->free_count--;
}

static void slot_give(struct uring *u, struct io_stream *s)
{
    int none = -1;
    if (s->slot == SLOT_NONE) return;
    int rc = io_uring_register_files_update(&u->ring, s->slot, &none, 1);
    /* A fixed-file entry that cannot be cleared is never reused. */
    if (rc == 1) u->free_slots[u->free_count++] = (uint16_t)s->slot;
    s->slot = SLOT_NONE;
}

static void stream_finish(struct uring *u, struct io_stream *s)
{
    slot_give(u, s);
    (void)close(s->fd);
    s->fd = -1;
    s->events->on_gone(s);
}

/* Submits the stream's operations that the kernel does not have yet. Returns false if it must be
 * called again, because the ring is full or a send has yet to end. */
static bool stream_start(struct uring *u, struct io_stream *s)
{
    if (unlikely(s->state & NEW)) slot_take(u, s);
    uint32_t state = s->state;
    bool unwanted = (state & (CLOSING | PAUSED | OUTDATED)) != 0;
    if ((state & RECEIVING) && unwanted && !(state & RECV_CANCELLED)) {
        if (!start_cancel(u, s, TAG_RECV, RECV_CANCELLED)) return false;
    }
    /* A cancel misses a send that the kernel is just retrying, as it does after the peer's FIN. */
    if ((state & SEND_FLYING) && (state & CLOSING)) {
        (void)start_cancel(u, s, TAG_SEND, 0);
        return false;
    }
    if (state & CLOSING) return true;
    if ((state & SENDING) && !(state & SEND_FLYING) && !start_send(u, s)) return false;
    if (!(state & (RECEIVING | PAUSED | ENDED)) && !start_recv(u, s)) return false;
    return true;
}

/* A multishot receive can take all buffers. Those who found none then get one each. So none waits a turn
 * for every stream before it, and the owner of a stream sees a request begin before its bulk arrives. */
static void put_starved_first(struct uring *u, struct io__todo *todo)
{
    u->starved.tail->backend_next = todo->head;
    todo->head = u->starved.head;
    u->starved = (struct io__todo){0};
}

/* Starts the operations of all queued streams. Returns the number of streams that finished
 * closing. */
static uint32_t streams_start(struct uring *u)
{
    uint32_t gone = 0;
    /* Streams that the callbacks queue are handled in the next io_turn(). */
    struct io__todo todo = u->todo;
    u->todo = (struct io__todo){0};
    if (unlikely(u->starved.head != NULL)) put_starved_first(u, &todo);
    for (struct io_stream *s = io__todo_pop(&todo); s != NULL; s = io__todo_pop(&todo)) {
        s->state &= ~(uint32_t)QUEUED;
        if ((s->state & CLOSING) && !(s->state & (RECEIVING | SEND_FLYING))) {
            stream_finish(u, s);
            gone++;
        } else if (!stream_start(u, s)) {
            stream_queue(u, s);
        }
    }
    return gone;
}

static void stream_ended(struct io_stream *s, int32_t err)
{
    if (s->state & (ENDED | CLOSING)) return;
    s->state |= ENDED;
    s->events->on_close(s, err);
}

static void on_recv(struct uring *u, struct io_stream *s, int32_t res, uint32_t flags)
{
    if (!(flags & IORING_CQE_F_MORE)) {
        s->state &= ~(uint32_t)RECEIVING;
        if (res == -ENOBUFS && !(s->state & (RECEIVED | QUEUED))) {
            s->state |= QUEUED | PACED_ONCE;
            io__todo_push(&u->starved, s);
        }
        /* The next io_turn() restarts the receive or finishes closing the stream. */
        stream_queue(u, s);
    }
    const uint8_t *data = NULL;
    if (flags & IORING_CQE_F_BUFFER) {
        uint32_t id = flags >> IORING_CQE_BUFFER_SHIFT;
        assert(id < u->buffer_count);
        assert(u->used_count < u->buffer_count);
        u->used[u->used_count++] = (uint16_t)id;
        data = u->buffers + (size_t)id * u->buffer_bytes;
    }
    if (res > 0) {
        assert(data != NULL);
        s->state |= RECEIVED;
        if (!(s->state & (CLOSING | ENDED))) s->events->on_data(s, data, (size_t)res);
        return;
    }
    /* The buffer ring was empty, we cancelled, or a signal arrived. None of these is an error, and
     * the receive is restarted if it is still wanted. */
    bool again = res == -ENOBUFS || res == -ECANCELED || res == -EAGAIN || res == -EINTR;
    if (!again) stream_ended(s, res);
}

static void on_send(struct uring *u, struct io_stream *s, int32_t res)
{
    s->state &= ~(uint32_t)SEND_FLYING;
    if (s->state & CLOSING) {
        stream_queue(u, s);
        return;
    }
    assert(s->state & SENDING);
    if (res > 0) {
        assert((size_t)res <= s->send_left);
        s->send_data += res;
        s->send_left -= (size_t)res;
    }
    bool again = res == -EAGAIN || res == -EINTR || (res > 0 && s->send_left > 0);
    if (again) {
        stream_queue(u, s);
        return;
    }
    s->state &= ~(uint32_t)SENDING;
    s->events->on_sent(s, res < 0 ? res : 0);
}

static enum rc uring_stream_open(struct io *io, struct io_stream *s, int fd)
{
    struct uring *u = uring_of(io);
    assert(fd >= 0);
    if (fcntl(fd, F_SETFL, 0) != 0) return rc_from_errno(-errno);
    s->fd = fd;
    s->state = NEW;
    s->slot = SLOT_NONE;
    s->send_data = NULL;
    s->send_left = 0;
    stream_queue(u, s);
    return RC_OK;
}

static void uring_stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    assert(len > 0);
    assert(!(s->state & (SENDING | CLOSING)));
    s->send_data = data;
    s->send_left = len;
    s->state |= SENDING;
    stream_queue(uring_of(io), s);
}

static void uring_stream_pause(struct io *io, struct io_stream *s)
{
    if (s->state & PAUSED) return;
    s->state |= PAUSED;
    stream_queue(uring_of(io), s);
}

void io_stream_pace(struct io *io, struct io_stream *s)
{
    if (io->ops->kind != IO_URING || (s->state & (PACED | CLOSING))) return;
    s->state |= PACED | OUTDATED;
    stream_queue(uring_of(io), s);
}

void io_stream_renew(struct io *io, struct io_stream *s)
{
    if (io->ops->kind != IO_URING || (~s->state & (RECEIVING | RECEIVED))) return;
    s->state |= OUTDATED;
    stream_queue(uring_of(io), s);
}

static void uring_stream_resume(struct io *io, struct io_stream *s)
{
    s->state &= ~(uint32_t)PAUSED;
    stream_queue(uring_of(io), s);
}

static void uring_stream_close(struct io *io, struct io_stream *s)
{
    assert(!(s->state & CLOSING));
    s->state |= CLOSING;
    stream_queue(uring_of(io), s);
}

static bool uring_stream_is_still(struct io *io, const struct io_stream *s)
{
    (void)io;
    const uint32_t marks = RECV_CANCELLED | PACED | PACED_ONCE | OUTDATED | RECEIVED;
    return (s->state & ~marks) == PAUSED;
}

static void uring_stream_detach(struct io *io, struct io_stream *s)
{
    assert(uring_stream_is_still(io, s));
    slot_give(uring_of(io), s);
}

/* Returns the first unreaped completion that carries received bytes for stream s, or NULL. */
static struct io_uring_cqe *unreaped(struct uring *u, const struct io_stream *s)
{
    struct io_uring_cq *cq = &u->ring.cq;
    for (unsigned i = 0, count = io_uring_cq_ready(&u->ring); i < count; i++) {
        struct io_uring_cqe *cqe = &cq->cqes[(*cq->khead + i) & *cq->kring_mask];
        if (cqe->user_data == tagged(s, TAG_RECV) && cqe->res > 0) return cqe;
    }
    return NULL;
}

static uint8_t *buffer_of(const struct uring *u, const struct io_uring_cqe *cqe)
{
    return u->buffers + (size_t)(cqe->flags >> IORING_CQE_BUFFER_SHIFT) * u->buffer_bytes;
}

static int64_t uring_stream_peek(struct io *io, struct io_stream *s, void *into, size_t len)
{
    const struct io_uring_cqe *cqe = unreaped(uring_of(io), s);
    if (cqe == NULL) return sock_peek(s->fd, into, len);
    if (len > (size_t)cqe->res) len = (size_t)cqe->res;
    memcpy(into, buffer_of(uring_of(io), cqe), len);
    return (int64_t)len;
}

/* Discards `len` received bytes. A completion whose bytes are all taken is changed to -EAGAIN, as
 * if the receive had found nothing. */
static void uring_stream_take(struct io *io, struct io_stream *s, void *into, size_t len)
{
    struct io_uring_cqe *cqe = unreaped(uring_of(io), s);
    if (cqe == NULL) {
        sock_take(s->fd, into, len);
        return;
    }
    assert(len <= (size_t)cqe->res);
    uint8_t *data = buffer_of(uring_of(io), cqe);
    size_t left = (size_t)cqe->res - len;
    memmove(data, data + len, left);
    cqe->res = left > 0 ? (int32_t)left : -EAGAIN;
}

/* ---- Listeners */

static enum rc uring_listen(struct io *io, struct io_listener *owner, int fd)
{
    struct uring *u = uring_of(io);
    u->accepts = true;
    return io__listen(&u->listeners, owner, fd);
}

static void uring_unlisten(struct io *io, struct io_listener *owner)
{
    io__unlisten(&uring_of(io)->listeners, owner);
}

/* Submits a one-shot poll for new connections. Each new poll also reports the connections that
 * arrived in between. */
static void accept_start(struct uring *u)
{
    struct io_uring_sqe *sqe = take_sqe(u, tagged(NULL, TAG_ACCEPT));
    if (sqe == NULL) return;
    io_uring_prep_poll_add(sqe, u->listeners.epoll_fd, POLLIN);
    u->accept_armed = true;
}

static void on_accept(struct uring *u)
{
    u->accept_armed = false;
    (void)io__accept(&u->listeners);
}

/* ---- Files */

static void prepare_request(struct io_uring_sqe *sqe, const struct io__request *r)
{
    uint32_t count = r->count < INT32_MAX ? (uint32_t)r->count : INT32_MAX;
    switch ((enum io__file_kind)r->kind) {
    case IO__WRITE:
        io_uring_prep_writev2(sqe, r->fd, r->iov, count, r->offset, r->dsync ? RWF_DSYNC : 0);
        return;
    case IO__READ:
        io_uring_prep_read(sqe, r->fd, r->into, count, r->offset);
        return;
    case IO__FDATASYNC:
        io_uring_prep_fsync(sqe, r->fd, IORING_FSYNC_DATASYNC);
        return;
    case IO__FALLOCATE:
        io_uring_prep_fallocate(sqe, r->fd, 0, (COMPAT_FALLOCATE_SIZE)r->offset,
                                (COMPAT_FALLOCATE_SIZE)r->count);
        return;
    case IO__PUNCH_HOLE:
        io_uring_prep_fallocate(sqe, r->fd, IO__HOLE_MODE, (COMPAT_FALLOCATE_SIZE)r->offset,
                                (COMPAT_FALLOCATE_SIZE)r->count);
        return;
    case IO__OPEN:
        io_uring_prep_openat(sqe, AT_FDCWD, r->path, (int)r->offset, (mode_t)r->count);
        return;
    case IO__CLOSE:
        io_uring_prep_close(sqe, r->fd);
        return;
    case IO__FSYNC:
        io_uring_prep_fsync(sqe, r->fd, 0);
        return;
    }
    assert(false && "a kind of request that nobody made");
}

static void ops_start(struct uring *u)
{
    for (struct io_op *op; (op = u->base.ops.head) != NULL;) {
        struct io_uring_sqe *sqe = take_sqe(u, tagged(op, TAG_OP));
        if (sqe == NULL) return;
        (void)io__ops_pop(&u->base.ops);
        prepare_request(sqe, io__request(op));
    }
}

/* Submits file reads separately, before the sends. The kernel passes reads to the disk only at the
 * end of a submission, so this lets them overlap with the sends. */
static void reads_start(struct uring *u)
{
    if (u->todo.head == NULL || io__request(u->base.ops.head)->kind != IO__READ) return;
    ops_start(u);
    /* Any entries that this call does not submit are submitted with the sends. */
    (void)io_uring_submit(&u->ring);
}

/* ---- One turn of the event loop. */

static void buffers_recycle(struct uring *u)
{
    int mask = io_uring_buf_ring_mask(u->buffer_count);
    for (uint32_t i = 0; i < u->used_count; i++) {
        uint16_t id = u->used[i];
        io_uring_buf_ring_add(u->buf_ring, u->buffers + (size_t)id * u->buffer_bytes,
                              u->buffer_bytes, id, mask, (int)i);
    }
    io_uring_buf_ring_advance(u->buf_ring, (int)u->used_count);
    u->used_count = 0;
}

/* Starts a multishot poll on the eventfd. Every write to the eventfd produces a completion, so it
 * never needs to be read. */
static void wake_start(struct uring *u)
{
    struct io_uring_sqe *sqe = take_sqe(u, tagged(NULL, TAG_WAKE));
    if (sqe == NULL) return;
    io_uring_prep_poll_multishot(sqe, u->wake_fd, POLLIN);
    u->wake_armed = true;
}

static void dispatch(struct uring *u, const struct io_uring_cqe *cqe)
{
    void *target = (void *)(uintptr_t)(cqe->user_data & ~TAG_MASK);
    switch ((enum tag)(cqe->user_data & TAG_MASK)) {
    case TAG_RECV:
        on_recv(u, target, cqe->res, cqe->flags);
        return;
    case TAG_SEND:
        on_send(u, target, cqe->res);
        return;
    case TAG_ACCEPT:
        on_accept(u);
        return;
    case TAG_OP:
        ((struct io_op *)target)->done(target, cqe->res);
        return;
    case TAG_WAKE:
        if (!(cqe->flags & IORING_CQE_F_MORE)) u->wake_armed = false;
        return;
    case TAG_IGNORE:
        return;
    }
    assert(false && "completion of an operation that nobody started");
}

/* Dispatches only the completions that are ready now. Those that the callbacks cause are left for
 * the next io_turn(). */
static uint32_t reap(struct uring *u)
{
    uint32_t count = io_uring_cq_ready(&u->ring);
    for (uint32_t i = 0; i < count; i++) {
        struct io_uring_cqe *slot = NULL;
        int rc = io_uring_peek_cqe(&u->ring, &slot);
        assert(rc == 0);
        struct io_uring_cqe cqe = {
            .user_data = slot->user_data, .res = slot->res, .flags = slot->flags};
        io_uring_cq_advance(&u->ring, 1);
        dispatch(u, &cqe);
    }
    return count;
}

/* Makes the prepared submission entries visible to the kernel, as liburing does. Returns how many
 * the kernel has not consumed yet. */
static unsigned publish_sqes(struct io_uring_sq *sq)
{
    sq->sqe_head = sq->sqe_tail;
    __atomic_store_n(sq->ktail, sq->sqe_tail, __ATOMIC_RELEASE);
    return sq->sqe_tail - __atomic_load_n(sq->khead, __ATOMIC_ACQUIRE);
}

/* Submits, and waits for the first completion. It makes the system call directly, because liburing
 * cannot pass the flag that keeps a sleeping shard from being counted as iowait. */
static void enter(struct uring *u, int64_t timeout_us)
{
    struct __kernel_timespec ts = {.tv_sec = timeout_us / 1000000,
                                   .tv_nsec = timeout_us % 1000000 * 1000};
    struct io_uring_getevents_arg arg = {.ts = timeout_us > 0 ? (uint64_t)(uintptr_t)&ts : 0};
    int rc = io_uring_enter2((unsigned)u->ring.enter_ring_fd, publish_sqes(&u->ring.sq),
                             timeout_us != 0, u->enter_flags, (void *)&arg, sizeof arg);
    /* A timeout, a signal or a temporary lack of kernel memory is harmless: unsubmitted entries
     * stay for the next io_turn(). */
    assert(rc >= 0 || rc == -ETIME || rc == -EINTR || rc == -EAGAIN || rc == -EBUSY ||
           rc == -ENOMEM);
}

static uint32_t uring_turn(struct io *io, int64_t timeout_us)
{
    struct uring *u = uring_of(io);
    buffers_recycle(u);
    if (u->base.ops.head != NULL) reads_start(u);
    uint32_t gone = streams_start(u);
    io->asked = false;
    ops_start(u);
    if (unlikely(!u->wake_armed)) wake_start(u);
    if (unlikely(u->accepts && !u->accept_armed)) accept_start(u);
    if (unlikely(u->listeners.dirty)) {
        uint64_t wait_ns = io__listeners_start(&u->listeners);
        if (wait_ns != UINT64_MAX) {
            int64_t wait_us = (int64_t)(wait_ns / 1000) + 1;
            if (timeout_us < 0 || timeout_us > wait_us) timeout_us = wait_us;
        }
    }
    if (gone > 0 || u->todo.head != NULL || u->base.ops.head != NULL) timeout_us = 0;
    io_leave(io);
    enter(u, timeout_us);
    io_back(io);
    return gone + reap(u);
}

static void uring_wake(struct io *io)
{
    uint64_t one = 1;
    ssize_t n = write(uring_of(io)->wake_fd, &one, sizeof one);
    assert(n == sizeof one);
}

/* ---- Opening and freeing the backend */

static const char *refusal(int rc)
{
    if (rc == -EPERM)
        return "io_uring is forbidden here (EPERM): allow it in the container's seccomp profile, "
               "or set "
               "kernel.io_uring_disabled=0";
    if (rc == -ENOSYS) return "this kernel has no io_uring (ENOSYS): Linux 6.1 or newer is needed";
    if (rc == -ENOMEM)
        return "no memory for an io_uring (ENOMEM): raise the memlock limit "
               "(LimitMEMLOCK=infinity)";
    if (rc == -EMFILE || rc == -ENFILE)
        return "no descriptor left for an io_uring: raise the open files limit";
    return "this kernel's io_uring lacks set-up flags we need (EINVAL): Linux 6.1 or newer is "
           "needed";
}

static bool ops_supported(struct io_uring *ring)
{
    static const int needed[] = {IORING_OP_RECV,         IORING_OP_SEND,      IORING_OP_OPENAT,
                                 IORING_OP_ASYNC_CANCEL, IORING_OP_WRITEV,    IORING_OP_READ,
                                 IORING_OP_FSYNC,        IORING_OP_FALLOCATE, IORING_OP_POLL_ADD,
                                 IORING_OP_CLOSE};
    struct io_uring_probe *probe = io_uring_get_probe_ring(ring);
    if (probe == NULL) return false;
    bool all = true;
    for (size_t i = 0; i < COUNT_OF(needed); i++)
        all = all && io_uring_opcode_supported(probe, needed[i]);
    io_uring_free_probe(probe);
    return all;
}

static int ring_open(struct uring *u, uint32_t entries)
{
    struct io_uring_params params = {.flags = IORING_SETUP_SINGLE_ISSUER |
                                              IORING_SETUP_DEFER_TASKRUN |
                                              IORING_SETUP_COOP_TASKRUN | IORING_SETUP_SUBMIT_ALL |
                                              IORING_SETUP_CQSIZE | IORING_SETUP_CLAMP};
    params.cq_entries = entries * 4 > URING_CQ_MIN ? entries * 4 : URING_CQ_MIN;
    int rc = io_uring_queue_init_params(entries, &u->ring, &params);
    if (rc < 0) return rc;
    uint32_t needed = IORING_FEAT_NODROP | IORING_FEAT_EXT_ARG | IORING_FEAT_SUBMIT_STABLE |
                      IORING_FEAT_FAST_POLL | IORING_FEAT_CQE_SKIP;
    if ((params.features & needed) != needed || !ops_supported(&u->ring)) {
        io_uring_queue_exit(&u->ring);
        return -EINVAL;
    }
    u->enter_flags = IORING_ENTER_GETEVENTS | IORING_ENTER_EXT_ARG;
    if (params.features & COMPAT_FEAT_NO_IOWAIT) u->enter_flags |= COMPAT_ENTER_NO_IOWAIT;
    /* This is optional: it only saves a descriptor lookup in each io_uring_enter. */
    if (io_uring_register_ring_fd(&u->ring) == 1) u->enter_flags |= IORING_ENTER_REGISTERED_RING;
    return 0;
}

static void *map_pages(size_t bytes)
{
    void *p = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    return p == MAP_FAILED ? NULL : p;
}

static size_t buf_ring_bytes(const struct uring *u)
{
    return u->buffer_count * sizeof(struct io_uring_buf);
}

static size_t buffers_bytes(const struct uring *u)
{
    return (size_t)u->buffer_count * u->buffer_bytes;
}

static void buffers_close(struct uring *u)
{
    if (u->buf_ring != NULL) munmap(u->buf_ring, buf_ring_bytes(u));
    if (u->buffers != NULL) munmap(u->buffers, buffers_bytes(u));
    mem_free(MEM_RT, u->used, u->buffer_count * sizeof *u->used);
}

/* Sets up the receive buffer ring manually, because the packaged liburing has no
 * io_uring_setup_buf_ring(). */
static int buffers_open(struct uring *u, const struct io_opts *opts)
{
    u->buffer_count = opts->buffers;
    u->buffer_bytes = opts->buffer_bytes;
    u->used = mem_alloc(MEM_RT, u->buffer_count * sizeof *u->used);
    u->buf_ring = map_pages(buf_ring_bytes(u));
    u->buffers = map_pages(buffers_bytes(u));
    if (u->buf_ring == NULL || u->buffers == NULL) return -ENOMEM;
    struct io_uring_buf_reg reg = {.ring_addr = (uint64_t)(uintptr_t)u->buf_ring,
                                   .ring_entries = u->buffer_count,
                                   .bgid = URING_GROUP};
    int rc = io_uring_register_buf_ring(&u->ring, &reg, 0);
    if (rc < 0) return rc;
    io_uring_buf_ring_init(u->buf_ring);
    for (uint32_t i = 0; i < u->buffer_count; i++)
        u->used[i] = (uint16_t)i;
    u->used_count = u->buffer_count; /* The first turn hands all buffers to the kernel. */
    return 0;
}

/* Sets up direct descriptors (the fixed-file table). They save 8-13% of CPU time, but are optional.
 * They are not used before Linux 6.14, where a cleared entry kept its socket open until every older
 * request on any entry had ended. With receives that wait for hours, closed connections would pile
 * up. */
static void fixed_open(struct uring *u)
{
    if (!(u->ring.features & COMPAT_FEAT_RW_ATTR)) return;
    struct rlimit limit = {0};
    uint32_t count = URING_FIXED_MAX;
    if (getrlimit(RLIMIT_NOFILE, &limit) == 0 && limit.rlim_cur < count)
        count = (uint32_t)limit.rlim_cur;
    if (io_uring_register_files_sparse(&u->ring, count) < 0) return;
    u->fixed_count = count;
    u->free_slots = mem_alloc(MEM_RT, count * sizeof *u->free_slots);
    while (u->free_count < count) {
        /* Fill the stack so that the lowest entry is taken first. */
        u->free_slots[u->free_count] = (uint16_t)(count - 1 - u->free_count);
        u->free_count++;
    }
}

static void uring_free(struct io *io)
{
    struct uring *u = uring_of(io);
    /* Operations still in flight must not write into memory that is about to be reused. */
    struct io_uring_sync_cancel_reg reg = {.fd = -1,
                                           .flags =
                                               IORING_ASYNC_CANCEL_ANY | IORING_ASYNC_CANCEL_ALL,
                                           .timeout = {.tv_sec = 1, .tv_nsec = 0}};
    (void)io_uring_register_sync_cancel(&u->ring, &reg);
    (void)io_uring_get_events(&u->ring);
    io_uring_queue_exit(&u->ring);
    buffers_close(u);
    io__listeners_close(&u->listeners);
    mem_free(MEM_RT, u->free_slots, u->fixed_count * sizeof *u->free_slots);
    (void)close(u->wake_fd);
    mem_free(MEM_RT, u, sizeof *u);
}

static const struct io_ops uring_ops = {
    .kind = IO_URING,
    .free = uring_free,
    .turn = uring_turn,
    .wake = uring_wake,
    .stream_open = uring_stream_open,
    .stream_send = uring_stream_send,
    .stream_pause = uring_stream_pause,
    .stream_resume = uring_stream_resume,
    .stream_close = uring_stream_close,
    .stream_is_still = uring_stream_is_still,
    .stream_detach = uring_stream_detach,
    .stream_peek = uring_stream_peek,
    .stream_take = uring_stream_take,
    .listen = uring_listen,
    .unlisten = uring_unlisten,
    IO__FILE_OPS,
};

enum rc io__uring_open(const struct io_opts *opts, struct io **out, const char **why_out)
{
    struct uring *u = mem_zalloc(MEM_RT, sizeof *u);
    u->base.io.ops = &uring_ops;
    io__ops_init(&u->base.ops);
    u->listeners.epoll_fd = -1;
    u->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int rc = u->wake_fd >= 0 ? io__listeners_open(&u->listeners) : -errno;
    if (rc == 0) rc = ring_open(u, opts->entries);
    if (rc < 0) goto out_wake;
    rc = buffers_open(u, opts);
    if (rc < 0) goto out_ring;
    fixed_open(u);
    *out = &u->base.io;
    return RC_OK;
out_ring:
    io_uring_queue_exit(&u->ring);
    buffers_close(u);
out_wake:
    io__listeners_close(&u->listeners);
    if (u->wake_fd >= 0) (void)close(u->wake_fd);
    mem_free(MEM_RT, u, sizeof *u);
    *why_out = refusal(rc);
    return RC_UNSUPPORTED;
}
