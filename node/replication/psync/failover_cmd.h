/* node/replication/psync/failover_cmd.h: FAILOVER: writes pause, a replica catches up, and the two change places. */
#ifndef MOON_NODE_REPLICATION_PSYNC_FAILOVER_CMD_H
#define MOON_NODE_REPLICATION_PSYNC_FAILOVER_CMD_H

#include "node/worker.h"

void failover_run(struct call *c);
bool failover_runs(void);
const char *failover_state(void); /* as INFO names it */
/* These two on worker 0, with all shards taken: every few milliseconds while it runs; the target has answered, or will not. */
void failover_step(void);
void failover_answered(bool accepted);
/* On the target: PSYNC … FAILOVER of its primary. Returns the error, or NULL. */
const char *failover_accept(struct bytes id);

#endif
