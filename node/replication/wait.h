/* node/replication/wait.h: clients in WAIT and WAITAOF. On their worker. */
#ifndef MOON_NODE_REPLICATION_WAIT_H
#define MOON_NODE_REPLICATION_WAIT_H

#include "node/worker.h"

#define WAIT_DEMOTED                                                                               \
    "-UNBLOCKED force unblock from blocking operation, instance state changed (master -> "         \
    "replica?)\r\n"

void wait_run(struct call *c);
void wait_run_aof(struct call *c);
void wait_check(struct worker *w); /* answers those who have what they wait for */
/* Ends the wait of c with this error, or (empty) as if its time were up. False: c does not wait. */
bool wait_release(struct conn *c, struct bytes error);

#endif
