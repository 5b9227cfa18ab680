/* A preloaded library that makes the disk hang or fail. It intercepts the node's file calls, with
 * faulty_ring.c also those of io_uring. The file named by MOON_FAULT holds an action and a pattern.
 * The action applies to writes and syncs of files whose name contains the pattern:
 *
 *   (no file)      normal operation
 *   hang log       syncs and synchronous writes block until the file changes; buffered writes
 *                  still return
 *   stall log-1-0- like hang, but buffered writes block their thread too
 *   fail log-1-0-  calls fail with EIO
 *
 * If a file of that name with the ending `.pass` appears, one blocked call removes it and goes on.
 *
 * With `die 7 log-` the process is killed before its seventh call that changes such a file or its
 * name. With `die 7 unlink` it is killed before it removes its seventh file. `die` must be in the
 * file when the process starts. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/uio.h>
#include <unistd.h>

static int order(char *word)
{
    const char *path = getenv("MOON_FAULT");
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    char text[200] = "";
    if (fd < 0) return 0;
    ssize_t n = read(fd, text, sizeof text - 1);
    close(fd);
    if (n <= 0) return 0;
    char what[16] = "";
    if (sscanf(text, "%15s %99s", what, word) != 2 || what[0] == 'd') return 0;
    return what[0];
}

static void may_die(const char *call, const char *name)
{
    static atomic_long calls;
    static long last = -1; /* The calls are counted from the start of the process. */
    static char word[100];
    if (last < 0) {
        const char *path = getenv("MOON_FAULT");
        FILE *f = path != NULL ? fopen(path, "re") : NULL;
        last = 0;
        if (f != NULL && fscanf(f, "die %ld %99s", &last, word) != 2) last = 0;
        if (f != NULL) fclose(f);
    }
    bool meant = strstr(name, word) != NULL || strcmp(call, word) == 0;
    if (last > 0 && meant && atomic_fetch_add(&calls, 1) + 1 >= last) kill(getpid(), SIGKILL);
}

static bool takes_pass(void)
{
    char path[512];
    snprintf(path, sizeof path, "%s.pass", getenv("MOON_FAULT"));
    return unlinkat(AT_FDCWD, path, 0) == 0;
}

/* Returns true if the call must fail. */
static int fails(int fd, int may_hang)
{
    char link[64], name[512], word[100];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, name, sizeof name - 1);
    if (n <= 0) return 0;
    name[n] = 0;
    may_die("write", name);
    for (;;) {
        int what = order(word);
        if (what == 0 || strstr(name, word) == NULL) return 0;
        if (what == 'f') {
            errno = EIO;
            return 1;
        }
        if ((what == 'h' && !may_hang) || takes_pass()) return 0;
        usleep(2000);
    }
}

int fdatasync(int fd)
{
    static int (*real)(int);
    if (real == NULL) real = (int (*)(int))dlsym(RTLD_NEXT, "fdatasync");
    return fails(fd, 1) ? -1 : real(fd);
}

ssize_t pwritev2(int fd, const struct iovec *iov, int count, off_t offset, int flags)
{
    static ssize_t (*real)(int, const struct iovec *, int, off_t, int);
    if (real == NULL)
        real =
            (ssize_t (*)(int, const struct iovec *, int, off_t, int))dlsym(RTLD_NEXT, "pwritev2");
    return fails(fd, flags & RWF_DSYNC) ? -1 : real(fd, iov, count, offset, flags);
}

ssize_t pwritev(int fd, const struct iovec *iov, int count, off_t offset)
{
    static ssize_t (*real)(int, const struct iovec *, int, off_t);
    if (real == NULL)
        real = (ssize_t (*)(int, const struct iovec *, int, off_t))dlsym(RTLD_NEXT, "pwritev");
    return fails(fd, 0) ? -1 : real(fd, iov, count, offset);
}

ssize_t write(int fd, const void *data, size_t len)
{
    static ssize_t (*real)(int, const void *, size_t);
    if (real == NULL) real = (ssize_t (*)(int, const void *, size_t))dlsym(RTLD_NEXT, "write");
    return fails(fd, 0) ? -1 : real(fd, data, len);
}

int ftruncate(int fd, off_t len)
{
    static int (*real)(int, off_t);
    if (real == NULL) real = (int (*)(int, off_t))dlsym(RTLD_NEXT, "ftruncate");
    return fails(fd, 0) ? -1 : real(fd, len);
}

int fallocate(int fd, int mode, off_t offset, off_t len)
{
    static int (*real)(int, int, off_t, off_t);
    if (real == NULL) real = (int (*)(int, int, off_t, off_t))dlsym(RTLD_NEXT, "fallocate");
    return fails(fd, 0) ? -1 : real(fd, mode, offset, len);
}

int fsync(int fd)
{
    static int (*real)(int);
    if (real == NULL) real = (int (*)(int))dlsym(RTLD_NEXT, "fsync");
    return fails(fd, 1) ? -1 : real(fd);
}

int rename(const char *from, const char *to)
{
    static int (*real)(const char *, const char *);
    if (real == NULL) real = (int (*)(const char *, const char *))dlsym(RTLD_NEXT, "rename");
    may_die("rename", to);
    return real(from, to);
}

int unlink(const char *path)
{
    static int (*real)(const char *);
    if (real == NULL) real = (int (*)(const char *))dlsym(RTLD_NEXT, "unlink");
    may_die("unlink", path);
    return real(path);
}

int open(const char *path, int flags, ...)
{
    static int (*real)(const char *, int, ...);
    va_list args;
    va_start(args, flags);
    int mode = (flags & O_CREAT) != 0 ? va_arg(args, int) : 0;
    va_end(args);
    if (real == NULL) real = (int (*)(const char *, int, ...))dlsym(RTLD_NEXT, "open");
    if ((flags & O_CREAT) != 0) may_die("create", path);
    return real(path, flags, mode);
}
