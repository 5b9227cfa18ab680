/* node/offload/offload.h: requests wait, unparsed, until the cold values that they name are in memory. */
#ifndef MOON_NODE_OFFLOAD_OFFLOAD_H
#define MOON_NODE_OFFLOAD_OFFLOAD_H

#include <limits.h>

#include "node/worker.h"

extern char offload_dir[PATH_MAX];

/* Of a connection with CONN_OFFLOADS. False: c waits, and the request comes again. */
bool offload_admits(struct worker *w, struct conn *c, const struct request *rq);
/* Were the values of all of c's requests in this batch seen to? Then they may run together with the first. */
bool offload_covers_batch(const struct conn *c);

#endif
