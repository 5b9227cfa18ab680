/* shard/rt/io.h: a thread's socket and file I/O, as one function table with three implementations:
 * io_uring.c and io_epoll.c here, and io_sim.c in tests/sim. One struct io belongs to one thread,
 * which makes every call except io_wake(). Callbacks run inside io_turn(), never inside the call
 * that started the operation. */
#ifndef MOON_RT_IO_H
#define MOON_RT_IO_H

#include <sys/uio.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/rc.h"

struct io;

enum io_kind { IO_AUTO, IO_URING, IO_EPOLL, IO_SIM };

/* One asynchronous file operation. The caller embeds it in its own struct, and keeps it alive until
 * `done` is called. */
struct io_op {
    void (*done)(struct io_op *op, int32_t result); /* The result is a byte count, 0, or -errno. */
    uint64_t backend[6];
};

/* A connected stream socket. Embedded in a connection. */
struct io_stream;
struct io_stream_events {
    /* `data` stays valid until the next io_turn(), so it can be parsed in place after this one
     * returns. */
    void (*on_data)(struct io_stream *s, const uint8_t *data, size_t len);
    /* The peer closed the connection (0), or it failed (-errno). Called once, and no on_data
     * follows. The owner must still call io_stream_close(). */
    void (*on_close)(struct io_stream *s, int32_t err);
    /* The send in flight has finished: 0 if all bytes were sent or it was cut (io_pace.h), or -errno. */
    void (*on_sent)(struct io_stream *s, int32_t err);
    /* io_stream_close() has completed. Nothing refers to the stream or its buffers any more, so the
     * owner may free it. */
    void (*on_gone)(struct io_stream *s);
};
struct io_stream {
    const struct io_stream_events *events;
    int fd;
    uint32_t slot;            /* the backend's direct descriptor or table index */
    uint32_t state;           /* private to the backend */
    const uint8_t *send_data; /* the backend's send in flight */
    size_t send_left;
    void *backend_next;
    uint64_t backend[4];
};
struct io_listener {
    void (*on_accept)(struct io_listener *l,
                      int fd); /* The callee owns fd, which is non-blocking and close-on-exec. */
    int fd;
    uint64_t backend[4];
};

struct io_ops {
    enum io_kind kind;
    void (*free)(struct io *io);
    /* Submits the queued operations, waits up to timeout_us for the first completion (0: no wait,
     * -1: forever), and dispatches all available completions. Returns their number; a signal may
     * end the wait early with 0. */
    uint32_t (*turn)(struct io *io, int64_t timeout_us);
    /* Any thread may call this. It ends the current or the next wait. */
    void (*wake)(struct io *io);

    /* Starts receiving on fd, and takes ownership of it on RC_OK. The caller sets only s->events.
     * The socket may still be connecting; the first on_sent or on_close then reports the
     * outcome. */
    enum rc (*stream_open)(struct io *io, struct io_stream *s, int fd);
    /* Starts a send. A stream may have only one in flight, and `data` must stay valid until
     * on_sent. */
    void (*stream_send)(struct io *io, struct io_stream *s, const uint8_t *data, size_t len);
    /* Stops receiving. Data that is already in flight may still arrive. */
    void (*stream_pause)(struct io *io, struct io_stream *s);
    void (*stream_resume)(struct io *io, struct io_stream *s);
    /* Closes the stream and aborts a send in flight, whose bytes must stay valid until on_gone. The
     * only callback after this call is on_gone, in a later io_turn(). */
    void (*stream_close)(struct io *io, struct io_stream *s);
    /* True if the stream is paused, and none of its operations is queued or in the kernel. */
    bool (*stream_is_still)(struct io *io, const struct io_stream *s);
    /* Detaches a stream for which stream_is_still() is true, leaving its descriptor open for
     * stream_open() on another io. Any thread that has the run token of that other io's reactor may
     * make that call. */
    void (*stream_detach)(struct io *io, struct io_stream *s);
    /* For use while io_turn() cannot be called. stream_peek() copies received bytes that were not
     * yet passed to on_data, and returns their number or -errno. stream_take() discards the first
     * `len` of them, with `into` as scratch space. Any thread that has the run token may call
     * these, while the io's own thread is not in the kernel. */
    int64_t (*stream_peek)(struct io *io, struct io_stream *s, void *into, size_t len);
    void (*stream_take)(struct io *io, struct io_stream *s, void *into, size_t len);
    enum rc (*listen)(struct io *io, struct io_listener *l,
                      int fd); /* Takes ownership of a bound, listening fd. */
    /* Cancels and closes the listener. No callback runs after this returns. */
    void (*unlisten)(struct io *io, struct io_listener *l);

    /* The asynchronous file operations begin here. For `write`, the iovec array and its bytes must
     * stay valid until `done`, and `dsync` means RWF_DSYNC. */
    void (*write)(struct io *io, struct io_op *op, int fd, const struct iovec *iov, uint32_t count,
                  uint64_t offset, bool dsync);
    void (*read)(struct io *io, struct io_op *op, int fd, void *into, size_t len, uint64_t offset);
    void (*fdatasync)(struct io *io, struct io_op *op, int fd);
    void (*fallocate)(struct io *io, struct io_op *op, int fd, uint64_t offset, uint64_t len);
    /* Like open(2) with O_CLOEXEC; the result is the descriptor. `path` must stay valid until
     * `done`. */
    void (*open)(struct io *io, struct io_op *op, const char *path, int flags, int mode);
    void (*close)(struct io *io, struct io_op *op, int fd);
    /* Syncs data and all metadata. Syncing a directory makes the files created in it survive a
     * crash. */
    void (*fsync)(struct io *io, struct io_op *op, int fd);

    /* The blocking file operations begin here. They are for startup, shutdown and helper threads,
     * never for a serving shard. They behave like the system calls, but return -errno. */
    int (*file_open)(struct io *io, const char *path, int flags, int mode);
    int (*file_close)(struct io *io, int fd);
    int64_t (*file_pread)(struct io *io, int fd, void *into, size_t len, uint64_t offset);
    int64_t (*file_pwrite)(struct io *io, int fd, const void *from, size_t len, uint64_t offset);
    /* The only blocking call that a serving shard makes, and only on buffered WAL segments. On
     * return the kernel has the bytes, so killing the process loses no write acknowledged
     * afterwards. It blocks only while the kernel throttles writers for dirty pages (shard/journal/DESIGN.md). */
    int64_t (*file_pwritev)(struct io *io, int fd, const struct iovec *iov, uint32_t count,
                            uint64_t offset);
    int (*file_sync)(struct io *io, int fd); /* Calls fdatasync, or fsync on a directory. */
    int (*file_truncate)(struct io *io, int fd, uint64_t len);
    int64_t (*file_size)(struct io *io, int fd);
    int (*file_rename)(struct io *io, const char *from, const char *to);
    int (*file_unlink)(struct io *io, const char *path);
    /* Returns 0 if the directory already exists. */
    int (*file_mkdir)(struct io *io, const char *path);
    /* Calls `each` for every name in the directory except "." and "..". */
    int (*file_list)(struct io *io, const char *path, void (*each)(void *ctx, const char *name),
                     void *ctx);
    /* Takes an exclusive advisory lock. Returns -EWOULDBLOCK if another process holds it. */
    int (*file_lock)(struct io *io, int fd);
};
/* Callbacks around the wait in io_turn(), during which the thread touches none of its own data.
 * Between the two calls, another thread may work on that data (see the run token in reactor.h). */
struct io_rest {
    /* Called before the wait, once the operations are prepared for the kernel. */
    void (*leave)(struct io_rest *rest);
    void (*back)(struct io_rest *rest); /* This is called before any completion is dispatched. */
};
struct io {
    const struct io_ops *ops;
    struct io_rest *rest; /* NULL if these callbacks are not needed. */
    /* Some file operations are waiting for the next io_turn() to start them. */
    bool asked;
};

struct io_opts {
    enum io_kind kind;
    uint32_t entries;      /* the size of the ring, a power of two */
    uint32_t buffers;      /* the number of receive buffers, a power of two up to 32,768 */
    uint32_t buffer_bytes; /* the most that one on_data call delivers, at least 512 */
};
/* Opens an I/O backend, on the thread that will own it. IO_AUTO picks io_uring if the kernel allows
 * all that we need, and otherwise epoll. *why_out is then static text that says what was refused
 * and how to fix it; it is NULL with io_uring. IO_URING returns RC_UNSUPPORTED instead of falling
 * back. Call io_free() only when no stream, listener or operation is left. */
MUST_CHECK enum rc io_open(const struct io_opts *opts, struct io **out, const char **why_out);

/* Backends call io_leave() before they wait in the kernel, and io_back() afterwards. */
static inline void io_leave(const struct io *io)
{
    if (unlikely(io->rest != NULL)) io->rest->leave(io->rest);
}
static inline void io_back(const struct io *io)
{
    if (unlikely(io->rest != NULL)) io->rest->back(io->rest);
}

static inline uint32_t io_turn(struct io *io, int64_t timeout_us)
{
    return io->ops->turn(io, timeout_us);
}
static inline void io_wake(struct io *io)
{
    io->ops->wake(io);
}
static inline void io_free(struct io *io)
{
    io->ops->free(io);
}
MUST_CHECK static inline enum rc io_stream_open(struct io *io, struct io_stream *s, int fd)
{
    return io->ops->stream_open(io, s, fd);
}
static inline void io_stream_send(struct io *io, struct io_stream *s, const uint8_t *data,
                                  size_t len)
{
    io->ops->stream_send(io, s, data, len);
}
static inline void io_stream_pause(struct io *io, struct io_stream *s)
{
    io->ops->stream_pause(io, s);
}
static inline void io_stream_resume(struct io *io, struct io_stream *s)
{
    io->ops->stream_resume(io, s);
}
static inline void io_stream_close(struct io *io, struct io_stream *s)
{
    io->ops->stream_close(io, s);
}
MUST_CHECK static inline enum rc io_listen(struct io *io, struct io_listener *l, int fd)
{
    return io->ops->listen(io, l, fd);
}
static inline void io_unlisten(struct io *io, struct io_listener *l)
{
    io->ops->unlisten(io, l);
}

#endif
