/* node/dispatch/barrier.h: a hold of all shards (hold.h). One worker changes what all read as plain fields, such as settings. */
#ifndef MOON_NODE_DISPATCH_BARRIER_H
#define MOON_NODE_DISPATCH_BARRIER_H

#include "node/dispatch/hold.h"

/* Returns when every other worker is paused between two commands. False: the node stops, they may never come. Keep short what
 * comes between. */
MUST_CHECK bool barrier_begin(struct worker *w);
void barrier_end(void);

#endif
