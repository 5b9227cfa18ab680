/* node/operator/admin/pause.h: CLIENT PAUSE makes all requests, or those that may write, wait until a
 * deadline or CLIENT UNPAUSE. Meanwhile expired keys are not deleted, although they read as
 * absent. The pause applies to the whole node, and each worker holds back its own connections. */
#ifndef MOON_NODE_OPERATOR_ADMIN_PAUSE_H
#define MOON_NODE_OPERATOR_ADMIN_PAUSE_H

#include "node/core/worker.h"

bool pause_on(void); /* Returns true during any pause. Any thread may call it. */
/* The admission step of a pause. If it returns false, the connection waits and its request is
 * dispatched again later. */
admit_step pause_admits;
void pause_run(struct call *c); /* The handler of CLIENT PAUSE. */
void pause_end(struct call *c); /* The handler of CLIENT UNPAUSE. */
/* Begins or ends an internal pause of writes, for FAILOVER or the final dump, which CLIENT
 * UNPAUSE does not end. Calls must come in pairs. Begin it under the barrier, and call
 * pause_look_everywhere() after ending it. */
void pause_writes(bool on);
/* Makes every worker release the connections that need not wait any more. Any thread may call
 * it. */
void pause_look_everywhere(void);

#endif
