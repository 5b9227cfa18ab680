/* A disk that loses what was not synced. Loaded before libc and faulty_disk.c, it appends a record to
 * the file named by MOON_UNDO for each write to a regular file and for each finished sync. After the process has been
 * killed, jepsen/power.go undoes the writes that no sync covers. Names, sizes set by ftruncate or fallocate, and writes
 * through stdio count as durable at once. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/uio.h>
#include <unistd.h>

#define NEXT(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

/* A write is followed by the `kept` bytes that it overwrites. A sync has a length of 0, and its offset is the size that
 * the undo file had when the sync began. */
struct undo {
    int64_t inode, offset, length, kept;
};

static int undo_fd = -1;

__attribute__((constructor)) static void open_undo_file(void)
{
    const char *path = getenv("MOON_UNDO");
    if (path != NULL) undo_fd = open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0600);
}

static int is_data(int fd, struct stat *st)
{
    return undo_fd >= 0 && fd > STDERR_FILENO && fstat(fd, st) == 0 && S_ISREG(st->st_mode);
}

static void append(struct undo u, void *bytes)
{
    struct iovec parts[] = {{&u, sizeof u}, {bytes, (size_t)u.kept}};
    if (writev(undo_fd, parts, 2) != (ssize_t)sizeof u + u.kept) abort();
}

/* An offset of -1 stands for the file position. */
static void before_write(int fd, const struct iovec *iov, int count, off_t offset)
{
    struct stat st;
    if (!is_data(fd, &st)) return;
    if (offset < 0)
        offset = (fcntl(fd, F_GETFL) & O_APPEND) != 0 ? st.st_size : lseek(fd, 0, SEEK_CUR);
    struct undo u = {.inode = (int64_t)st.st_ino, .offset = offset};
    for (int i = 0; i < count; i++)
        u.length += (int64_t)iov[i].iov_len;
    if (u.length == 0) return;
    char path[64], *old = malloc((size_t)u.length);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    /* The file is reopened because fd may be write-only. */
    int reader = open(path, O_RDONLY | O_CLOEXEC);
    u.kept = old != NULL ? pread(reader, old, (size_t)u.length, offset) : -1;
    if (u.kept < 0) abort();
    append(u, old);
    close(reader);
    free(old);
}

static off_t undo_size(void)
{
    struct stat st;
    return undo_fd >= 0 && fstat(undo_fd, &st) == 0 ? st.st_size : 0;
}

static void after_sync(int fd, off_t began)
{
    struct stat st;
    if (is_data(fd, &st)) append((struct undo){.inode = (int64_t)st.st_ino, .offset = began}, NULL);
}

static int sync_by(int (*real)(int), int fd)
{
    off_t began = undo_size();
    int rc = real(fd);
    if (rc == 0) after_sync(fd, began);
    return rc;
}

int fsync(int fd)
{
    return sync_by(NEXT(fsync), fd);
}

int fdatasync(int fd)
{
    return sync_by(NEXT(fdatasync), fd);
}

ssize_t pwritev2(int fd, const struct iovec *iov, int count, off_t offset, int flags)
{
    before_write(fd, iov, count, offset);
    off_t began = undo_size();
    ssize_t n = NEXT(pwritev2)(fd, iov, count, offset, flags);
    if (n > 0 && (flags & RWF_DSYNC) != 0) after_sync(fd, began);
    return n;
}

ssize_t pwritev(int fd, const struct iovec *iov, int count, off_t offset)
{
    before_write(fd, iov, count, offset);
    return NEXT(pwritev)(fd, iov, count, offset);
}

ssize_t write(int fd, const void *data, size_t len)
{
    static ssize_t (*real)(int, const void *, size_t);
    if (real == NULL) real = NEXT(write);
    before_write(fd, &(struct iovec){(void *)data, len}, 1, -1);
    return real(fd, data, len);
}
