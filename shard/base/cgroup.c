/* Files are looked for from the process's cgroup upwards. The limit of systemd's MemoryMax is not at the
 * root, and in a container the path may be the host's while the root shows the container's own cgroup. */
#include "shard/base/cgroup.h"

#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include "shard/base/minmax.h"

typedef bool reader(FILE *f, uint64_t *result); /* Returns true to go on upwards. */

/* Modifies `path`. */
static void read_upwards(const char *mount, char *path, const char *file, reader *read,
                         uint64_t *result)
{
    char name[512];
    bool goes_on = true;
    for (char *end = path + strlen(path); end != NULL && goes_on; end = strrchr(path, '/')) {
        *end = 0;
        if (snprintf(name, sizeof name, "%s%s/%s", mount, path, file) >= (int)sizeof name) continue;
        FILE *f = fopen(name, "re");
        if (f == NULL) continue;
        goes_on = read(f, result);
        (void)fclose(f);
    }
}

static uint64_t read_groups(const char *file_v2, const char *file_v1, reader *read, uint64_t result)
{
    char line[400], *path;
    FILE *f = fopen("/proc/self/cgroup", "re");
    while (f != NULL && fgets(line, sizeof line, f) != NULL) {
        line[strcspn(line, "\n")] = 0;
        if (strncmp(line, "0::", 3) == 0)
            read_upwards("/sys/fs/cgroup", line + 3, file_v2, read, &result);
        if (file_v1 != NULL && (path = strstr(line, ":memory:")) != NULL)
            read_upwards("/sys/fs/cgroup/memory", path + 8, file_v1, read, &result);
    }
    if (f != NULL) (void)fclose(f);
    return result;
}

/* "max" means no limit. */
static bool read_limit(FILE *f, uint64_t *least)
{
    unsigned long long bytes;
    if (fscanf(f, "%llu", &bytes) == 1) *least = min_u64(*least, bytes);
    return true;
}

uint64_t cgroup_memory_limit(void)
{
    return read_groups("memory.max", "memory.limit_in_bytes", read_limit, UINT64_MAX);
}

static bool read_kernel_bytes(FILE *f, uint64_t *sum)
{
    char name[64];
    unsigned long long bytes;
    while (fscanf(f, "%63s %llu", name, &bytes) == 2)
        if (strcmp(name, "sock") == 0 || strcmp(name, "slab_unreclaimable") == 0 ||
            strcmp(name, "kernel_stack") == 0 || strcmp(name, "pagetables") == 0)
            *sum += bytes;
    return false;
}

uint64_t cgroup_kernel_bytes(void)
{
    return read_groups("memory.stat", NULL, read_kernel_bytes, 0);
}
