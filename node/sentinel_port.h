/* node/sentinel_port.h: how the node presents itself to a client of cluster-sentinel-port.
 * node/sentinel implements these functions, which run on the client's worker. */
#ifndef MOON_NODE_SENTINEL_PORT_H
#define MOON_NODE_SENTINEL_PORT_H

#include "node/worker.h"
#include "shard/base/info.h"

/* Returns "sentinel", "cluster" or "standalone", for INFO and HELLO. c may be NULL. */
const char *sentinel_mode_for(const struct conn *c);
/* For a client of the sentinel port: replies an error to a command that accesses data, and then
 * returns false. */
bool sentinel_admits(struct conn *c, const struct request *rq);
void sentinel_reply_role(struct reply *reply);
/* Writes the Sentinel section of INFO. */
void sentinel_info(const struct conn *c, struct info_writer *w);

#endif
