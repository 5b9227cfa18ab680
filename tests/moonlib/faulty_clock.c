/* This library makes the wall clock of one process jump. It is preloaded, and adds the seconds in
 * the file that MOON_CLOCK names: a 64-bit integer, which may be rewritten in place at any time. A second one, if the file has it, adds nanoseconds.
 * The machine's clock is not changed. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int (*real)(clockid_t, struct timespec *);
static const volatile int64_t *offset;

__attribute__((constructor)) static void map_offset(void)
{
    const char *path = getenv("MOON_CLOCK");
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd < 0) abort();
    offset = mmap(NULL, 2 * sizeof *offset, PROT_READ, MAP_SHARED, fd, 0);
    if (offset == MAP_FAILED) abort();
    close(fd);
    real = (int (*)(clockid_t, struct timespec *))dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t id, struct timespec *now)
{
    /* The allocator calls this before the library is initialized. */
    if (real == NULL) return (int)syscall(SYS_clock_gettime, id, now);
    int rc = real(id, now);
    if (rc != 0 || id != CLOCK_REALTIME) return rc;
    now->tv_sec += offset[0] + (now->tv_nsec + offset[1]) / 1000000000;
    now->tv_nsec = (now->tv_nsec + offset[1]) % 1000000000;
    return rc;
}
