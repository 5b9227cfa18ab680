/* node/replication/psync/control.h: what worker 0 does for the whole node: it begins snapshots, and takes all shards for the jobs of
 * the link to a primary, for FAILOVER, and to free the backlog. */
#ifndef MOON_NODE_REPLICATION_PSYNC_CONTROL_H
#define MOON_NODE_REPLICATION_PSYNC_CONTROL_H

#include "node/worker.h"

MUST_CHECK bool control_open(void);  /* false: why was logged */
void control_step(struct worker *w); /* at the end of a pass */
void control_cron(void);

#endif
