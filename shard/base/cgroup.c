/* Reads both versions of cgroups:
 *
 *   /proc/self/cgroup    0::/system.slice/moon.service    version 2: <root>/system.slice/moon.service/cpu.max
 *                        4:cpu,cpuacct:/docker/1234       version 1: <root>/cpu/docker/1234/cpu.cfs_quota_us
 *
 * The lowest limit between the process's cgroup and the root applies. In a container the path may
 * be the host's, while the root directory shows the container's own cgroup. So missing directories
 * are skipped, and the root is always read. */
#include "shard/base/cgroup.h"

#include <limits.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "shard/base/attr.h"
#include "shard/base/minmax.h"

typedef bool reader(const char *folder, uint64_t *result); /* Returns true to go on upwards. */

struct query {
    const char *controller; /* Its name in version 1, or NULL if only version 2 has the answer. */
    reader *read;
    uint64_t result;
};

static FILE *open_in(const char *folder, const char *file)
{
    char path[PATH_MAX];
    bool fits = snprintf(path, sizeof path, "%s/%s", folder, file) < (int)sizeof path;
    return fits ? fopen(path, "re") : NULL;
}

/* Returns the first or second number of a file, or 0 for none. "max" and -1 mean none. */
static uint64_t number_in(const char *folder, const char *file, bool is_second)
{
    long long numbers[2];
    FILE *f = open_in(folder, file);
    if (f == NULL) return 0;
    int count = fscanf(f, "%lld %lld", &numbers[0], &numbers[1]);
    (void)fclose(f);
    return count > (int)is_second ? (uint64_t)max_i64(numbers[is_second], 0) : 0;
}

/* `group` ends with its line. */
static void read_upwards(struct query *q, const char *root, const char *mount, const char *group)
{
    char folder[PATH_MAX];
    int len = (int)strcspn(group, "\n"),
        all = snprintf(folder, sizeof folder, "%s/%s%.*s", root, mount, len, group);
    if (all < 0 || all >= (int)sizeof folder) return;
    for (char *end = folder + all; end != NULL; end = strrchr(folder + all - len, '/')) {
        *end = '\0';
        if (!q->read(folder, &q->result)) return;
    }
}

/* `names` are separated by commas, and end with a colon. */
static bool is_among(const char *name, const char *names)
{
    for (size_t len;; names += len + 1) {
        len = strcspn(names, ",:");
        if (len == strlen(name) && memcmp(names, name, len) == 0) return true;
        if (names[len] == ':') return false;
    }
}

static uint64_t ask(struct query q, const char *groups, const char *root)
{
    for (const char *end; *groups != '\0'; groups = end + (*end == '\n')) {
        end = strchrnul(groups, '\n');
        const char *names = strchrnul(groups, ':'),
                   *group = names < end ? strchrnul(++names, ':') : end;
        if (group >= end) continue;
        if (names == group)
            read_upwards(&q, root, "", group + 1);
        else if (q.controller != NULL && is_among(q.controller, names))
            read_upwards(&q, root, q.controller, group + 1);
    }
    return q.result;
}

static uint64_t ask_own(struct query q)
{
    char groups[8192];
    FILE *f = fopen("/proc/self/cgroup", "re");
    if (f == NULL) return ask(q, "0::/", CGROUP_ROOT);
    groups[fread(groups, 1, sizeof groups - 1, f)] = '\0';
    (void)fclose(f);
    return ask(q, groups, CGROUP_ROOT);
}

/* ---- CPUs */

static bool read_cpus(const char *folder, uint64_t *least)
{
    uint64_t quota_us = number_in(folder, "cpu.max", false),
             period_us = number_in(folder, "cpu.max", true);
    if (quota_us == 0) {
        quota_us = number_in(folder, "cpu.cfs_quota_us", false);
        period_us = number_in(folder, "cpu.cfs_period_us", false);
    }
    if (quota_us > 0 && period_us > 0) *least = min_u64(*least, (quota_us - 1) / period_us + 1);
    return true;
}

uint32_t cgroup_cpus_of(const char *groups, const char *root)
{
    return (uint32_t)ask((struct query){"cpu", read_cpus, UINT32_MAX}, groups, root);
}

uint32_t cgroup_cpus(void)
{
    return (uint32_t)ask_own((struct query){"cpu", read_cpus, UINT32_MAX});
}

/* ---- Memory */

/* Returns a figure of the cgroup's memory.stat, or 0. */
static uint64_t statistic_in(const char *folder, const char *wanted)
{
    char name[64];
    unsigned long long value, found = 0;
    FILE *f = open_in(folder, "memory.stat");
    if (f == NULL) return 0;
    while (found == 0 && fscanf(f, "%63s %llu", name, &value) == 2)
        if (strcmp(name, wanted) == 0) found = value;
    (void)fclose(f);
    return found;
}

/* Above memory.high the kernel all but stops a process that has no swap. In version 1, only the
 * statistics show the limit of a parent that is not mounted in the container. */
static bool read_limit(const char *folder, uint64_t *least)
{
    uint64_t of_v1 = number_in(folder, "memory.limit_in_bytes", false);
    const uint64_t limits[] = {number_in(folder, "memory.max", false),
                               number_in(folder, "memory.high", false), of_v1,
                               of_v1 != 0 ? statistic_in(folder, "hierarchical_memory_limit") : 0};
    for (size_t i = 0; i < COUNT_OF(limits); i++)
        if (limits[i] != 0) *least = min_u64(*least, limits[i]);
    return true;
}

uint64_t cgroup_memory_limit(void)
{
    return ask_own((struct query){"memory", read_limit, UINT64_MAX});
}

uint64_t cgroup_memory_limit_of(const char *groups)
{
    return ask((struct query){"memory", read_limit, UINT64_MAX}, groups, CGROUP_ROOT);
}

static bool read_kernel_bytes(const char *folder, uint64_t *sum)
{
    char name[64];
    unsigned long long bytes;
    FILE *f = open_in(folder, "memory.stat");
    if (f == NULL) return true;
    while (fscanf(f, "%63s %llu", name, &bytes) == 2)
        if (strcmp(name, "sock") == 0 || strcmp(name, "slab_unreclaimable") == 0 ||
            strcmp(name, "kernel_stack") == 0 || strcmp(name, "pagetables") == 0)
            *sum += bytes;
    (void)fclose(f);
    return false;
}

uint64_t cgroup_kernel_bytes(void)
{
    return ask_own((struct query){NULL, read_kernel_bytes, 0});
}
