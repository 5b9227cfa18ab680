/* tests/simulator/statistics.c: replaces what the kernel says about CPUs, threads and memory, and its
 * random numbers. All that would differ from run to run. */
#include "tests/simulator/library.h"

#include <sched.h>
#include <sys/mman.h>
#include <sys/random.h>
#include <sys/resource.h>

#define TEXT_BYTES 512
#define TICK_NS (10 * MS)
#define STATM "50000 5000 1000 1000 0 20000 0\n"

/* ---- CPUs. Every process sees two, and none may change how it is really scheduled. */

API int sched_getaffinity(pid_t pid, size_t size, cpu_set_t *set)
{
    CPU_ZERO_S(size, set);
    CPU_SET_S(0, size, set);
    CPU_SET_S(1, size, set);
    return 0;
}

static int return_zero(void)
{
    return 0;
}
EXPORT_AS(sched_getcpu, return_zero);
EXPORT_AS(sched_setaffinity, return_zero);
EXPORT_AS(sched_setscheduler, return_zero);
EXPORT_AS(pthread_setaffinity_np, return_zero);
EXPORT_AS(pthread_attr_setaffinity_np, return_zero);
EXPORT_AS(setpriority, return_zero);

/* ---- Files in /proc */

/* For each descriptor of a schedstat, the id of its thread. Programs read it again and again. */
static int schedstat_of[FDS_MAX];

void forget_statistic(int fd)
{
    if (fd >= 0 && fd < FDS_MAX) schedstat_of[fd] = 0;
}

static const struct thread *thread_with(int tid)
{
    EACH_THREAD (t)
        if (t->state != FREE && t->tid == tid) return t;
    return NULL;
}

/* Returns the thread that a path such as /proc/7/task/9/stat is about, or NULL. */
static const struct thread *thread_in(const char *path, const char *name)
{
    const char *folder = name - 1;
    while (folder[-1] != '/')
        folder--;
    if (strncmp(folder, "self/", 5) == 0) return thread_with(me->process->pid);
    return strncmp(folder, "thread-self/", 12) == 0 ? me : thread_with(atoi(folder));
}

static int print_schedstat(const struct thread *t, char *text, size_t size)
{
    return snprintf(text, size, "%lu %lu %lu\n", t->cpu_ns, t->preempted_ns, t->turns);
}

/* The line keeps its id and its name. Of the rest, only the state and the CPU time are filled in. */
static void print_stat(const struct thread *t, int fd, char *text)
{
    KERNEL(read, fd, text, TEXT_BYTES / 2);
    bool runs = t->state == RUNNABLE || t->is_preempted || t->deadline <= W->now;
    char *end = strrchr(text, ')');
    snprintf(end != NULL ? end : text, TEXT_BYTES / 2,
             ") %c 0 0 0 0 0 0 0 0 0 0 %llu 0 0 0 20 0 1 0 0 0 0\n",
             t->process->is_paused ? 'T'
             : t->is_syncing       ? 'D'
             : runs                ? 'R'
                                   : 'S',
             t->cpu_ns / TICK_NS);
}

/* Puts a file with simulated content in the place of an open one of /proc, if that is needed. */
static void replace_statistic(int fd, const char *path)
{
    const char *name = strrchr(path, '/') + 1;
    const struct thread *t = thread_in(path, name);
    char text[TEXT_BYTES] = "";
    if (t == NULL || fd >= FDS_MAX) return;
    if (strcmp(name, "statm") == 0) {
        memcpy(text, STATM, sizeof STATM);
    } else if (strcmp(name, "stat") == 0) {
        print_stat(t, fd, text);
    } else if (strcmp(name, "schedstat") == 0) {
        print_schedstat(t, text, sizeof text);
        schedstat_of[fd] = t->tid;
    } else {
        return;
    }
    int stand_in = KERNEL(memfd_create, name, 0);
    KERNEL(pwrite64, stand_in, text, strlen(text), 0);
    KERNEL(dup3, stand_in, fd, O_CLOEXEC);
    KERNEL(close, stand_in);
}

static int open_file(const char *path, int flags, int mode)
{
    attach();
    long fd = KERNEL(open, path, flags, mode);
    if (fd >= 0 && me != NULL && strncmp(path, "/proc/", 6) == 0) replace_statistic(fd, path);
    return result(fd);
}
EXPORT_AS(open, open_file);
EXPORT_AS(open64, open_file);

API ssize_t pread(int fd, void *bytes, size_t length, off_t offset)
{
    if (fd < 0 || fd >= FDS_MAX || schedstat_of[fd] == 0)
        return result(KERNEL(pread64, fd, bytes, length, offset));
    const struct thread *t = thread_with(schedstat_of[fd]);
    return t != NULL ? print_schedstat(t, bytes, length) : result(-ESRCH);
}
EXPORT_AS(pread64, pread);

/* ---- Randomness */

API ssize_t getrandom(void *bytes, size_t length, unsigned flags)
{
    attach();
    for (size_t done = 0; done < length; done += sizeof(uint64_t)) {
        uint64_t word = next_random(&W->entropy);
        memcpy((char *)bytes + done, &word, MIN(sizeof word, length - done));
    }
    return length;
}

API int getentropy(void *bytes, size_t length)
{
    getrandom(bytes, length, 0);
    return 0;
}

static long call_by_number(long number, long a, long b, long c, long d, long e, long f)
{
    if (number == SYS_getrandom) return getrandom((void *)a, b, c);
    return result(kernel_call(number, a, b, c, d, e, f));
}
EXPORT_AS(syscall, call_by_number);

static char *fill_template(char *name)
{
    for (char *x = name + strlen(name) - strlen("XXXXXX"); *x != 0; x++)
        *x = 'a' + next_random(&W->entropy) % 26;
    return name;
}

API char *mkdtemp(char *name)
{
    return result(KERNEL(mkdir, fill_template(name), 0700)) == 0 ? name : NULL;
}

API int mkostemp(char *name, int flags)
{
    return result(KERNEL(open, fill_template(name), flags | O_RDWR | O_CREAT | O_EXCL, 0600));
}
