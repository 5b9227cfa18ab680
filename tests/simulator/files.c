/* tests/simulator/files.c: writes and syncs. Files are real ones in the run's own tmpfs, and a sync
 * takes a random time.
 *
 * With `keeps_undo`, each write first saves what it overwrites in UNDO_FOLDER/<inode>, and a sync
 * drops what was saved when it began. moonlib/simulator.py applies the rest at a power failure. */
#include "tests/simulator/library.h"

#include <sys/mman.h>
#include <sys/stat.h>

#define PATH_BYTES 64

/* An undo file begins with the offset of its first record that no sync covers. Each record is
 * followed by the `kept` bytes that its write has overwritten. */
struct undo {
    int64_t size_before, offset, length, kept;
};

static int open_undo_file(int fd, int flags)
{
    struct stat s;
    char path[PATH_BYTES];
    if (!W->weather.keeps_undo || KERNEL(fstat, fd, &s) != 0) return -1;
    snprintf(path, sizeof path, UNDO_FOLDER "/%lu", s.st_ino);
    return KERNEL(open, path, O_RDWR | flags, 0600);
}

/* An offset of -1 stands for the file position. */
static void save_undo(int fd, off_t offset, int64_t length)
{
    int undo = open_undo_file(fd, O_CREAT);
    if (undo < 0) return;
    struct stat s;
    char path[PATH_BYTES];
    KERNEL(fstat, fd, &s);
    if (offset < 0)
        offset = KERNEL(fcntl, fd, F_GETFL) & O_APPEND ? s.st_size : KERNEL(lseek, fd, 0, SEEK_CUR);
    struct undo u = {s.st_size, offset, length, MIN(length, s.st_size - MIN(offset, s.st_size))};
    int64_t first = sizeof first;
    if (KERNEL(lseek, undo, 0, SEEK_END) == 0) KERNEL(write, undo, &first, sizeof first);
    KERNEL(write, undo, &u, sizeof u);
    snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    int reader = KERNEL(open, path, O_RDONLY); /* `fd` may be open for writing only. */
    if (KERNEL(sendfile, undo, reader, &offset, u.kept) != u.kept)
        give_up("no room for undo records");
    KERNEL(close, reader);
    KERNEL(close, undo);
}

API int fsync(int fd)
{
    attach();
    int undo = open_undo_file(fd, 0);
    int64_t covered = KERNEL(lseek, undo, 0, SEEK_END), first = 0;
    uint64_t usual = W->weather.sync_us * US, end = W->now + usual / 4 + draw(usual + 1);
    me->is_syncing = true;
    while (W->now < end)
        block(NULL, end);
    me->is_syncing = false;
    if (undo < 0) return 0;
    KERNEL(pread64, undo, &first, sizeof first, 0);
    if (covered > first) {
        KERNEL(pwrite64, undo, &covered, sizeof covered, 0);
        KERNEL(fallocate, undo, FALLOC_FL_PUNCH_HOLE | FALLOC_FL_KEEP_SIZE, sizeof first,
               covered - sizeof first);
    }
    KERNEL(close, undo);
    return 0;
}
EXPORT_AS(fdatasync, fsync);

/* The real call would wait for the disks of the real machine. */
API void sync(void) {}

/* The time of the last change is set, because the kernel's is the real one. */
static void touch(int fd)
{
    struct timespec times[] = {wall_clock(), wall_clock()};
    KERNEL(utimensat, fd, NULL, times, 0);
}

ssize_t write_to_file(int fd, const struct iovec *parts, int count, off_t offset)
{
    size_t length = 0;
    for (int i = 0; i < count; i++) {
        note("write", offset, parts[i].iov_base, parts[i].iov_len);
        length += parts[i].iov_len;
    }
    save_undo(fd, offset, length);
    long written = KERNEL(pwritev2, fd, parts, count, offset, 0, 0);
    touch(fd);
    return result(written);
}

API ssize_t pwritev2(int fd, const struct iovec *parts, int count, off_t offset, int flags)
{
    step();
    ssize_t written = write_to_file(fd, parts, count, offset);
    if (written > 0 && flags & RWF_DSYNC) fsync(fd);
    return written;
}

API ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t offset)
{
    return pwritev2(fd, parts, count, offset, 0);
}

API ssize_t pwrite(int fd, const void *bytes, size_t length, off_t offset)
{
    return pwritev(fd, &(struct iovec){(void *)bytes, length}, 1, offset);
}

/* Reserving space in a tmpfs takes memory and time, so the file only gets its size. */
API int fallocate(int fd, int mode, off_t offset, off_t length)
{
    struct stat s;
    if (mode != 0 || KERNEL(fstat, fd, &s) != 0 || s.st_dev != W->files_device)
        return result(KERNEL(fallocate, fd, mode, offset, length));
    long error = s.st_size < offset + length ? KERNEL(ftruncate, fd, offset + length) : 0;
    touch(fd);
    return result(error);
}

/* ---- stdio. It calls the kernel from inside libc, through a table of functions that is changed
 * here. It holds a hidden lock meanwhile, so these switch threads only if they have to wait. */

#define STDIO_TABLE_SLOTS 21

static ssize_t stdio_read(FILE *file, void *bytes, ssize_t length)
{
    return read_real(file->_fileno, bytes, length);
}

static ssize_t stdio_write(FILE *file, const void *bytes, ssize_t length)
{
    ssize_t done = 0, written = 0;
    for (; done < length; done += written)
        if ((written = write_real(file->_fileno, (const char *)bytes + done, length - done)) < 0)
            break;
    if (written < 0) file->_flags |= _IO_ERR_SEEN;
    if (file->_offset >= 0) file->_offset += done;
    return done;
}

static int stdio_close(FILE *file)
{
    return close(file->_fileno);
}

static void replace_in_table(void **table, const char *name, void *function)
{
    void **slot = table, *original = dlsym(RTLD_NEXT, name);
    while (*slot != original)
        if (++slot == table + STDIO_TABLE_SLOTS)
            give_up("this libc's stdio is not that of glibc 2");
    uintptr_t page_bytes = getpagesize();
    mprotect((void *)((uintptr_t)slot & -page_bytes), page_bytes, PROT_READ | PROT_WRITE);
    *slot = function;
}

void hook_stdio(void)
{
    void **table = dlsym(RTLD_NEXT, "_IO_file_jumps");
    replace_in_table(table, "_IO_file_read", stdio_read);
    replace_in_table(table, "_IO_file_write", stdio_write);
    replace_in_table(table, "_IO_file_close", stdio_close);
}
