/* node/data/replication/wait.h: the WAIT and WAITAOF commands. A waiting client is handled by its
 * connection's worker, which checks it again whenever replicas acknowledge or a timer fires. */
#ifndef MOON_NODE_DATA_REPLICATION_WAIT_H
#define MOON_NODE_DATA_REPLICATION_WAIT_H

#include "node/core/worker.h"

#define WAIT_DEMOTED                                                                               \
    "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> "         \
    "replica?)\r\n"

void wait_run(struct call *c);
void wait_run_aof(struct call *c);
/* Replies to this worker's waiting clients whose condition is met. */
void wait_check(struct worker *w);
/* Ends the wait of `c` with `error`, or as a timeout if `error` is empty. Returns false if `c`
 * is not waiting. */
bool wait_release(struct conn *c, struct bytes error);

#endif
