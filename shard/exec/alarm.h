/* shard/exec/alarm.h: for a command of SPREAD_JOB that waits for its key, and has something to answer when its time is over. It runs
 * again whenever the key changes and when the alarm rings, on the key's shard. */
#ifndef MOON_EXEC_ALARM_H
#define MOON_EXEC_ALARM_H

#include "shard/exec/job.h"

/* Instead of a reply. The time counts from the first run; with 0 the alarm never rings. */
void exec_defer_with_alarm(struct exec *x, uint64_t ms);
bool exec_alarm_rang(const struct exec *x);

#endif
