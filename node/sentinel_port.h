/* node/sentinel_port.h: how the node presents itself to a client of cluster-sentinel-port.
 * node/sentinel implements these functions, which run on the client's worker. */
#ifndef MOON_NODE_SENTINEL_PORT_H
#define MOON_NODE_SENTINEL_PORT_H

#include "node/worker.h"
#include "shard/base/info.h"

/* Returns "sentinel", "cluster" or "standalone", for INFO and HELLO. c may be NULL. */
const char *sentinel_mode_for(const struct conn *c);
/* Returns false after refusing a command about data. */
bool sentinel_admits(struct conn *c, const struct request *rq);
void sentinel_reply_role(struct reply *reply);
void sentinel_info(const struct conn *c, struct info_writer *w); /* Writes the section Sentinel. */

#endif
