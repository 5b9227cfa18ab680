/* node/data/replication/psync/failover_cmd.h: the FAILOVER command. Writes are paused until a replica
 * has caught up, and then the two nodes swap roles. The command starts it on the client's
 * worker, and worker 0 carries it out. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_FAILOVER_CMD_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_FAILOVER_CMD_H

#include "node/core/worker.h"

void failover_run(struct call *c);
bool failover_runs(void);
const char *failover_state(void); /* Returns the state's name in INFO. */
/* Worker 0 calls the next two functions with all shards paused: the first every few milliseconds
 * during a failover, the second when the target has answered or cannot be reached. */
void failover_step(void);
void failover_answered(bool accepted);
/* Handles PSYNC … FAILOVER on the target replica. Returns the error, or NULL. */
const char *failover_accept(struct bytes id);

#endif
