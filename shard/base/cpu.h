/* shard/base/cpu.h: the CPUs this process may use, and whether it may choose among them. Start only: files are
 * read and a child may be made. */
#ifndef MOON_BASE_CPU_H
#define MOON_BASE_CPU_H

#include <sched.h>
#include <stdbool.h>
#include <stdint.h>

#include "shard/base/attr.h"

/* CPUs of the affinity mask, which *set_out gets; fewer if a cgroup, ours or one above, has a quota. ≥ 1. */
uint32_t cpu_usable(cpu_set_t *set_out);
/* The quota alone, in whole CPUs, rounded up; UINT32_MAX: none. `groups`: text of /proc/self/cgroup; `root`:
 * /sys/fs/cgroup. */
uint32_t cpu_quota(const char *groups, const char *root);
/* "0-3,6", "0-20:4" (every fourth), as server-cpulist of Redis. False: no such list. */
MUST_CHECK bool cpu_parse_list(const char *text, cpu_set_t *out);
/* False: asking the kernel for CPUs or priorities would be refused, or end the process: system call filters of
 * services do that. */
bool cpu_may_choose(void);
/* A thread that a pinned one has started may run on all CPUs of the process again. */
void cpu_unpin_thread(void);

#endif
