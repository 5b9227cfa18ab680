/* node/data/replication/psync/follow.h: the replica's side of PSYNC: which primary this node follows.
 * A dedicated link thread talks to the primary (upstream.h). It makes its changes as jobs, which
 * worker 0 runs while the other shards are paused. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_FOLLOW_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_FOLLOW_H

#include "node/data/replication/role.h"

void follow_run_replicaof(struct call *c);
/* Call follow_start() and follow_stop() under the barrier or at startup. With `failover`, the other
 * node is asked to become the primary. */
void follow_start(const char *host, uint32_t port, bool failover);
void follow_stop(void); /* Makes the node a primary. */

bool follow_primary(struct role_primary *out); /* Implements role_source.primary. */
/* Implements CLIENT KILL TYPE master. Returns false if the link is not up. */
bool follow_reconnect(void);
bool follow_has_threads(void);

/* Worker 0 runs the link thread's job in slices, with all shards paused. JOB_MORE asks for
 * another slice at once, JOB_SOON after a millisecond, and JOB_LATER after a short delay. */
enum job_result { JOB_DONE, JOB_MORE, JOB_SOON, JOB_LATER };
bool follow_has_job(void);
enum job_result follow_run_job(struct worker *w);
void follow_notify(void); /* Wakes the link thread, after a job has finished or at shutdown. */

#endif
