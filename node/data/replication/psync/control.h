/* node/data/replication/psync/control.h: the node-wide PSYNC work, done by worker 0. It starts
 * snapshots, and pauses all shards to run jobs of the link to a primary, to advance FAILOVER,
 * and to free an unused backlog. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_CONTROL_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_CONTROL_H

#include "node/core/worker.h"

/* Sets up worker 0's PSYNC work. Returns false after logging the reason. */
MUST_CHECK bool control_open(void);
void control_step(struct worker *w); /* Runs at the end of an event-loop iteration. */
void control_cron(void);

#endif
