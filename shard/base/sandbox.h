/* shard/base/sandbox.h: which system calls the process may make. A service's seccomp filter cannot
 * be read, and usually kills the process that violates it, so a child process tries each kind of
 * call first. */
#ifndef MOON_BASE_SANDBOX_H
#define MOON_BASE_SANDBOX_H

#include <stdbool.h>

/* The kinds of system call that Moon makes and that Debian's systemd unit for Redis does not
 * allow. */
enum sandbox_calls {
    SANDBOX_SCHEDULING, /* The calls for CPU affinity, priorities and scheduling policies. */
    SANDBOX_CHOWN,      /* fchownat() */
    SANDBOX_KINDS
};

/* Tests every kind of call and caches the results. Call it while the process is small, because it
 * may fork. */
void sandbox_probe(void);
/* Returns false if such a call would end the process. The first call probes, unless sandbox_probe() has. */
bool sandbox_allows(enum sandbox_calls calls);

#endif
