/* tests/simulator/descriptors.c: the table of simulated descriptors, and read() and write() on every
 * kind. Pipes and Unix sockets stay real. The kernel serves them at once, so only waiting for them is
 * simulated. */
#include "tests/simulator/library.h"

#include <limits.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/stat.h>

struct object *object_of(int fd)
{
    attach();
    return me != NULL && fd >= 0 && fd < FDS_MAX ? me->process->fds[fd] : NULL;
}

int install(long fd, struct object *o)
{
    if (o != NULL && fd >= FDS_MAX) give_up("too many descriptors");
    if (o != NULL && fd < 0) object_release(o);
    if (object_of(fd) != NULL) object_release(object_of(fd));
    if (me != NULL && fd >= 0 && fd < FDS_MAX) me->process->fds[fd] = o;
    return result(fd);
}

static bool is_stream(int fd)
{
    struct stat s;
    return me != NULL && KERNEL(fstat, fd, &s) == 0 && (S_ISFIFO(s.st_mode) || S_ISSOCK(s.st_mode));
}

API int close(int fd)
{
    if (object_of(fd) == NULL && is_stream(fd)) wake_kernel();
    install(fd, NULL);
    forget_statistic(fd);
    return result(KERNEL(close, fd));
}

static int duplicate(int fd, long copy)
{
    struct object *o = object_of(fd);
    if (o != NULL) o->refs++;
    return install(copy, o);
}

API int dup(int fd)
{
    return duplicate(fd, KERNEL(dup, fd));
}

API int dup2(int fd, int copy)
{
    return duplicate(fd, KERNEL(dup2, fd, copy));
}

API int dup3(int fd, int copy, int flags)
{
    return duplicate(fd, KERNEL(dup3, fd, copy, flags));
}

static int control_file(int fd, int command, long value)
{
    long done = KERNEL(fcntl, fd, command, value);
    return command == F_DUPFD || command == F_DUPFD_CLOEXEC ? duplicate(fd, done) : result(done);
}
EXPORT_AS(fcntl, control_file);
EXPORT_AS(fcntl64, control_file);

API int eventfd(unsigned count, int flags)
{
    attach();
    struct object *o = object_new(EVENTFD, me->process->host);
    o->count = count;
    return install(KERNEL(eventfd2, 0, flags), o);
}

/* ---- Reading */

ssize_t read_real(int fd, void *bytes, size_t length)
{
    if (is_stream(fd)) {
        int error = await_fd(fd, POLLIN, 0);
        if (error != 0) return result(error);
        wake_kernel();
    }
    return result(KERNEL(read, fd, bytes, length));
}

API ssize_t read(int fd, void *bytes, size_t length)
{
    struct object *o = object_of(fd);
    if (o == NULL) return read_real(fd, bytes, length);
    if (o->kind != EVENTFD) return recv(fd, bytes, length, 0);
    int error = await_fd(fd, POLLIN, 0);
    if (error != 0) return result(error);
    memcpy(bytes, &o->count, sizeof o->count);
    o->count = 0;
    return sizeof o->count;
}
EXPORT_AS(__read_chk, read);

/* ---- Writing */

/* A pipe that is ready takes PIPE_BUF bytes without blocking. */
static ssize_t write_to_stream(int fd, const char *bytes, size_t length)
{
    size_t done = 0;
    while (done < length) {
        long count = await_fd(fd, POLLOUT, 0);
        if (count == 0) count = KERNEL(write, fd, bytes + done, MIN(length - done, PIPE_BUF));
        if (count < 0) return done > 0 ? (ssize_t)done : result(count);
        done += count;
        wake_kernel();
    }
    return done;
}

/* Returns the type of the file, or 0 if the simulator leaves it alone. The launcher's own output
 * leads out of the world, so how it behaves must not matter. */
static mode_t type_of(int fd)
{
    struct stat s;
    if (me == NULL || KERNEL(fstat, fd, &s) != 0) return 0;
    if (S_ISREG(s.st_mode) && s.st_dev == W->files_device) return S_IFREG;
    bool is_outside = s.st_ino == W->outside[0] || s.st_ino == W->outside[1];
    return !is_outside && (S_ISFIFO(s.st_mode) || S_ISSOCK(s.st_mode)) ? S_IFIFO : 0;
}

static ssize_t write_by_type(mode_t type, int fd, const void *bytes, size_t length)
{
    if (type == S_IFREG) return write_to_file(fd, &(struct iovec){(void *)bytes, length}, 1, -1);
    if (type == S_IFIFO) return write_to_stream(fd, bytes, length);
    return result(KERNEL(write, fd, bytes, length));
}

ssize_t write_real(int fd, const void *bytes, size_t length)
{
    return write_by_type(type_of(fd), fd, bytes, length);
}

API ssize_t write(int fd, const void *bytes, size_t length)
{
    struct object *o = object_of(fd);
    if (o == NULL) {
        mode_t type = type_of(fd);
        if (type != 0) step();
        return write_by_type(type, fd, bytes, length);
    }
    if (o->kind != EVENTFD) return send(fd, bytes, length, 0);
    o->count += *(const uint64_t *)bytes;
    object_notify(o);
    step();
    return sizeof o->count;
}

API ssize_t writev(int fd, const struct iovec *parts, int count)
{
    ssize_t done = 0;
    for (const struct iovec *part = parts; part < parts + count; part++) {
        ssize_t written = write(fd, part->iov_base, part->iov_len);
        if (written < 0) return done > 0 ? done : -1;
        done += written;
        if ((size_t)written < part->iov_len) break;
    }
    return done;
}
