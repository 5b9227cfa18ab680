/* shard/base/cpu.h: the CPUs that this process may use. These functions read files, so they are
 * not for the path of a request. */
#ifndef MOON_BASE_CPU_H
#define MOON_BASE_CPU_H

#include <sched.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "shard/base/attr.h"

/* Returns the number of CPUs in the affinity mask, and stores the mask in *set_out. A quota of our
 * cgroup or of an ancestor lowers the number. It is at least 1. */
uint32_t cpu_usable(cpu_set_t *set_out);
/* Parses a list like "0-3,6" or "0-20:4" (every fourth), as in Redis's server-cpulist. Returns
 * false if it is invalid. */
MUST_CHECK bool cpu_parse_list(const char *text, cpu_set_t *out);
/* Returns how long a thread of this process has been ready to run but had no CPU, or 0 if the kernel
 * does not say. */
uint64_t cpu_queued_ns(pid_t thread);

#endif
