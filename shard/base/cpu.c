/* shard/base/cpu.c: the CPUs of the process, and how long its threads wait for them. */
#include "shard/base/cpu.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "shard/base/assert.h"
#include "shard/base/cgroup.h"

static bool read_text(const char *path, char *out, size_t cap)
{
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return false;
    ssize_t n = read(fd, out, cap - 1);
    (void)close(fd);
    out[n > 0 ? n : 0] = '\0';
    return n > 0;
}

uint64_t cpu_queued_ns(pid_t thread)
{
    char path[64], text[96], *rest;
    (void)snprintf(path, sizeof path, "/proc/self/task/%d/schedstat", (int)thread);
    if (!read_text(path, text, sizeof text)) return 0;
    (void)strtoull(text, &rest, 10); /* The first number is the thread's CPU time. */
    return strtoull(rest, NULL, 10);
}

uint32_t cpu_usable(cpu_set_t *set_out)
{
    CPU_ZERO(set_out);
    if (sched_getaffinity(0, sizeof *set_out, set_out) != 0) CPU_SET(0, set_out);
    uint32_t cpus = (uint32_t)CPU_COUNT(set_out);
    uint32_t quota = cgroup_cpus();
    return quota < cpus ? quota : cpus;
}

/* ---- lists */

/* Parses a number below CPU_SETSIZE, and advances *text. */
static bool take_number(const char **text, unsigned long *out)
{
    char *end;
    if (**text < '0' || **text > '9') return false;
    *out = strtoul(*text, &end, 10);
    *text = end;
    return *out < CPU_SETSIZE;
}

bool cpu_parse_list(const char *text, cpu_set_t *out)
{
    CPU_ZERO(out);
    for (;;) {
        unsigned long first, last, step = 1;
        if (!take_number(&text, &first)) return false;
        last = first;
        if (*text == '-') {
            text++;
            if (!take_number(&text, &last) || last < first) return false;
            if (*text == ':') {
                text++;
                if (!take_number(&text, &step) || step == 0) return false;
            }
        }
        for (unsigned long cpu = first; cpu <= last; cpu += step)
            CPU_SET(cpu, out);
        if (*text == '\0') return true;
        if (*text++ != ',') return false;
    }
}
