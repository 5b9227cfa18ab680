/* node/requests/dispatch/barrier.h: a barrier is a hold of all shards (hold.h). It lets one worker change
 * data that all workers read without synchronization, such as settings. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_BARRIER_H
#define MOON_NODE_REQUESTS_DISPATCH_BARRIER_H

#include "node/requests/dispatch/hold.h"

/* Returns once every other worker is asleep or paused between two commands. Returns false if the
 * node is shutting down, since they may never pause. Call barrier_end() soon. */
MUST_CHECK bool barrier_begin(struct worker *w);
void barrier_end(void);

#endif
