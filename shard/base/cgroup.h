/* shard/base/cgroup.h: what the process's cgroups say about memory. Each call reads files, on any thread. */
#ifndef MOON_BASE_CGROUP_H
#define MOON_BASE_CGROUP_H

#include <stdint.h>

/* Returns the lowest limit of its cgroup and of all above that, or a huge number. */
uint64_t cgroup_memory_limit(void);
/* Returns what the kernel takes of that limit and cannot reclaim, above all for sockets. It is 0 in
 * version 1 of cgroups, whose limit leaves out the buffers of sockets. */
uint64_t cgroup_kernel_bytes(void);

#endif
