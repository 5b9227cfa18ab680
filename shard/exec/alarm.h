/* shard/exec/alarm.h: a timeout for a SPREAD_JOB command that waits for its key and has its own
 * reply when time runs out. The command runs again, on the key's shard, whenever the key changes
 * and when the alarm rings. */
#ifndef MOON_EXEC_ALARM_H
#define MOON_EXEC_ALARM_H

#include "shard/exec/job.h"

/* Defers the command instead of replying. The `ms` count from its first run; with 0 the alarm
 * never rings. */
void exec_defer_with_alarm(struct exec *x, uint64_t ms);
bool exec_alarm_rang(const struct exec *x);

#endif
