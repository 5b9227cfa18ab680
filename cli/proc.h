/* cli/proc.h: what a process on this machine has used, from /proc. */
#ifndef MOON_CLI_PROC_H
#define MOON_CLI_PROC_H

#include "shard/base/attr.h"

#include <stdbool.h>
#include <stdint.h>

struct proc_usage {
    /* The user and system time of all its live threads. A running thread's time lags by up to a
     * tick. */
    uint64_t cpu_ns;
    /* The time for which its threads were runnable while another process had the CPU. */
    uint64_t wait_ns;
    uint64_t rss_bytes;
};
/* Returns false if the process does not exist or may not be inspected. */
MUST_CHECK bool proc_usage_read(int64_t pid, struct proc_usage *out);

#endif
