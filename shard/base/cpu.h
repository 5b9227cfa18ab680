/* shard/base/cpu.h: the CPUs this process may use. It reads files, so it is for the start only. */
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
/* Parses a list like "0-3,6" or "0-20:4" (every fourth), as in Redis's server-cpulist. Returns
 * false if it is invalid. */
MUST_CHECK bool cpu_parse_list(const char *text, cpu_set_t *out);

#endif
