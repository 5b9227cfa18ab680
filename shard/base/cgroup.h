/* shard/base/cgroup.h: what the process's cgroups say about CPUs and memory. Each call reads files, on any thread. */
#ifndef MOON_BASE_CGROUP_H
#define MOON_BASE_CGROUP_H

#include <stdint.h>

#define CGROUP_ROOT "/sys/fs/cgroup"

/* Returns the quota in whole CPUs, rounded up, or UINT32_MAX if there is none. */
uint32_t cgroup_cpus(void);
/* The same for any process. `groups` is the text of its /proc/PID/cgroup. */
uint32_t cgroup_cpus_of(const char *groups, const char *root);
/* Returns the lowest limit of its cgroup and of all above that, or a huge number. */
uint64_t cgroup_memory_limit(void);
uint64_t cgroup_memory_limit_of(const char *groups);
/* Returns what the kernel takes of that limit and cannot reclaim, above all for sockets. It is 0 in
 * version 1 of cgroups, whose limit leaves out the buffers of sockets. */
uint64_t cgroup_kernel_bytes(void);

#endif
