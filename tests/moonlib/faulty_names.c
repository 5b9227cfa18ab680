/* A preloaded library that lists what a process does to files and their names, for sync_order.py. It
 * appends a line to the file named by MOON_CALLS after each call that has succeeded: the thread, the
 * call and its absolute paths. With faulty_ring.c it also sees the calls of io_uring.
 *
 * Writes through stdio are invisible, so a sync and a rename also tell the file's size. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static int calls_fd = -1;

__attribute__((constructor)) static void open_list(void)
{
    calls_fd = NEXT(open)(getenv("MOON_CALLS"), O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

/* A relative path starts from the working directory. */
static void note(const char *call, const char *path, const char *to)
{
    char here[PATH_MAX];
    struct stat st = {0};
    if (getcwd(here, sizeof here) == NULL) abort();
    bool is_file = stat(*to != 0 ? to : path, &st) == 0 && S_ISREG(st.st_mode);
    dprintf(calls_fd, "%d\t%s\t%s\t%s\t%s\t%ld\n", gettid(), call, here, path, to,
            is_file ? st.st_size : -1);
}

static long note_fd(const char *call, int fd, long result)
{
    char link[64], path[PATH_MAX] = "";
    if (result < 0 || fd <= STDERR_FILENO) return result;
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, sizeof path - 1) > 0 && path[0] == '/') note(call, path, "");
    return result;
}

static int note_name(const char *call, const char *path, const char *to, int result)
{
    if (result >= 0) note(call, path, to);
    return result;
}

int open(const char *path, int flags, ...)
{
    va_list args;
    va_start(args, flags);
    int mode = (flags & O_CREAT) != 0 ? va_arg(args, int) : 0;
    va_end(args);
    bool creates = (flags & O_CREAT) != 0 && access(path, F_OK) != 0;
    int fd = NEXT(open)(path, flags, mode);
    return creates ? note_name("create", path, "", fd) : fd;
}

FILE *fopen(const char *path, const char *mode)
{
    bool creates = mode[0] != 'r' && access(path, F_OK) != 0;
    FILE *file = NEXT(fopen)(path, mode);
    if (creates && file != NULL) note("create", path, "");
    return file;
}

int mkdir(const char *path, mode_t mode)
{
    return note_name("create", path, "", NEXT(mkdir)(path, mode));
}

int rename(const char *from, const char *to)
{
    return note_name("rename", from, to, NEXT(rename)(from, to));
}

int renameat2(int from_fd, const char *from, int to_fd, const char *to, unsigned flags)
{
    if (from_fd != AT_FDCWD || to_fd != AT_FDCWD) abort();
    return note_name("rename", from, to, NEXT(renameat2)(from_fd, from, to_fd, to, flags));
}

/* The old name goes next, so this is the first half of a rename. */
int link(const char *from, const char *to)
{
    return note_name("link", from, to, NEXT(link)(from, to));
}

int unlink(const char *path)
{
    return note_name("unlink", path, "", NEXT(unlink)(path));
}

int fsync(int fd)
{
    return (int)note_fd("sync", fd, NEXT(fsync)(fd));
}

int fdatasync(int fd)
{
    return (int)note_fd("sync", fd, NEXT(fdatasync)(fd));
}

ssize_t write(int fd, const void *data, size_t len)
{
    return note_fd("write", fd, NEXT(write)(fd, data, len));
}

ssize_t pwrite(int fd, const void *data, size_t len, off_t offset)
{
    return note_fd("write", fd, NEXT(pwrite)(fd, data, len, offset));
}

ssize_t pwritev(int fd, const struct iovec *iov, int count, off_t offset)
{
    return note_fd("write", fd, NEXT(pwritev)(fd, iov, count, offset));
}

ssize_t pwritev2(int fd, const struct iovec *iov, int count, off_t offset, int flags)
{
    return note_fd((flags & RWF_DSYNC) != 0 ? "write-through" : "write", fd,
                   NEXT(pwritev2)(fd, iov, count, offset, flags));
}
