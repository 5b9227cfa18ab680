/* shard/base/cpu.c: quotas of both versions of cgroups:
 *
 *   /proc/self/cgroup    0::/system.slice/moon.service    version 2: <root>/system.slice/moon.service/cpu.max
 *                        4:cpu,cpuacct:/docker/1234       version 1: <root>/cpu/docker/1234/cpu.cfs_quota_us
 *
 * The smallest quota between the process's cgroup and the root applies. In a container the path may
 * be the host's, while the root directory shows the container's own cgroup. So missing directories
 * are skipped, and the root is always read. */
#include "shard/base/cpu.h"

#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "shard/base/assert.h"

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

/* ---- quotas */

/* Converts a quota to whole CPUs. "max" and -1 mean that there is no quota. */
static uint32_t whole_cpus(long long quota_us, long long period_us)
{
    if (quota_us <= 0 || period_us <= 0) return UINT32_MAX;
    long long cpus = quota_us / period_us + (quota_us % period_us != 0);
    return cpus < UINT32_MAX ? (uint32_t)cpus : UINT32_MAX;
}

static uint32_t quota_v2(const char *folder)
{
    char path[PATH_MAX], text[64], *rest;
    if (snprintf(path, sizeof path, "%s/cpu.max", folder) >= (int)sizeof path) return UINT32_MAX;
    if (!read_text(path, text, sizeof text)) return UINT32_MAX;
    long long quota_us = strtoll(text, &rest, 10);
    return whole_cpus(quota_us, strtoll(rest, NULL, 10));
}

static uint32_t quota_v1(const char *folder)
{
    char path[PATH_MAX], quota[32], period[32];
    if (snprintf(path, sizeof path, "%s/cpu.cfs_quota_us", folder) >= (int)sizeof path)
        return UINT32_MAX;
    if (!read_text(path, quota, sizeof quota)) return UINT32_MAX;
    (void)snprintf(path, sizeof path, "%s/cpu.cfs_period_us", folder);
    if (!read_text(path, period, sizeof period)) return UINT32_MAX;
    return whole_cpus(strtoll(quota, NULL, 10), strtoll(period, NULL, 10));
}

/* Returns the smallest quota of the cgroup `group`, a path below `root`, and of all its
 * ancestors. */
static uint32_t quota_upwards(const char *root, const char *group, size_t group_len,
                              uint32_t (*quota)(const char *folder))
{
    char folder[PATH_MAX];
    uint32_t least = UINT32_MAX;
    int n = snprintf(folder, sizeof folder, "%s%.*s", root, (int)group_len, group);
    if (n < 0 || (size_t)n >= sizeof folder) return least;
    for (;;) {
        uint32_t here = quota(folder);
        least = here < least ? here : least;
        char *slash = strrchr(folder + strlen(root), '/');
        if (slash == NULL) return least;
        *slash = '\0';
    }
}

static bool names_cpu(const char *controllers, size_t len)
{
    const char *end = controllers + len;
    while (controllers < end) {
        size_t n = strcspn(controllers, ",:");
        if (n == 3 && memcmp(controllers, "cpu", 3) == 0) return true;
        controllers += n + 1;
    }
    return false;
}

uint32_t cpu_quota(const char *groups, const char *root)
{
    char root_v1[PATH_MAX];
    uint32_t least = UINT32_MAX;
    (void)snprintf(root_v1, sizeof root_v1, "%s/cpu", root);
    while (*groups != '\0') {
        size_t line = strcspn(groups, "\n"), id = strcspn(groups, ":\n");
        const char *names = groups + id + (id < line);
        size_t names_len = strcspn(names, ":\n");
        const char *group = names + names_len + 1;
        uint32_t here = UINT32_MAX;
        if (group <= groups + line) {
            size_t group_len = (size_t)(groups + line - group);
            if (names_len == 0)
                here = quota_upwards(root, group, group_len, quota_v2);
            else if (names_cpu(names, names_len))
                here = quota_upwards(root_v1, group, group_len, quota_v1);
        }
        least = here < least ? here : least;
        groups += line + (groups[line] == '\n');
    }
    return least;
}

uint32_t cpu_usable(cpu_set_t *set_out)
{
    char groups[4096];
    CPU_ZERO(set_out);
    if (sched_getaffinity(0, sizeof *set_out, set_out) != 0) CPU_SET(0, set_out);
    uint32_t cpus = (uint32_t)CPU_COUNT(set_out);
    bool has_groups = read_text("/proc/self/cgroup", groups, sizeof groups);
    uint32_t quota = cpu_quota(has_groups ? groups : "0::/\n", "/sys/fs/cgroup");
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
