/* node/replication/psync/follow.h: the replica's side of PSYNC: which primary this node follows. A thread of its own talks to the
 * primary (upstream.h), and has worker 0 make all changes while the other shards are paused. */
#ifndef MOON_NODE_REPLICATION_PSYNC_FOLLOW_H
#define MOON_NODE_REPLICATION_PSYNC_FOLLOW_H

#include "node/replication/role.h"

void follow_run_replicaof(struct call *c);
/* These two under the barrier, or at the start. failover: the other node is to become the primary. */
void follow_start(const char *host, uint32_t port, bool failover);
void follow_stop(void); /* the node becomes a primary */

bool follow_primary(struct role_primary *out); /* as struct role_source */
bool follow_reconnect(void); /* CLIENT KILL TYPE master. False: there is no link */
bool follow_has_threads(void);

/* Worker 0: a slice of what the thread asks for, with all shards taken. */
enum job_result { JOB_DONE, JOB_MORE, JOB_LATER };
bool follow_has_job(void);
enum job_result follow_run_job(struct worker *w);
void follow_notify(void); /* afterwards, and at a stop: the thread looks whether it may go on */

#endif
