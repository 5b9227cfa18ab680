/* node/requests/dispatch/script.h: lets disk offload restart a script that meets a value on disk, so that
 * the shard does not block. The callback runs inside the script, which holds the keys' shards. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_SCRIPT_H
#define MOON_NODE_REQUESTS_DISPATCH_SCRIPT_H

#include "node/core/worker.h"

/* Returns true if rq needs a value that is on disk. The request is then postponed with WAIT_DISK,
 * unless c is NULL. */
typedef bool script_claim(struct conn *c, struct shard *s, const struct request *rq);
/* Call it at startup, or while the workers are paused. */
void script_fetch_values(script_claim *claim);
/* Returns true if c's script may have to run again across nodes, and so must run on c's worker. */
extern bool (*script_may_leave)(struct conn *c, const struct request *rq);
/* True if a workspace may have to leave time to others. */
extern bool (*script_shares_time)(void);

#endif
