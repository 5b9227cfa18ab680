/* node/catalog/catalog.h: what the rest of the node asks of the catalog, on the worker of a connection. */
#ifndef MOON_NODE_CATALOG_CATALOG_H
#define MOON_NODE_CATALOG_CATALOG_H

#include "node/worker.h"

/* Does the request define something, in a cluster that keeps its definitions in the Raft log? */
bool catalog_takes(const struct conn *c, const struct request *rq);
/* Gives such a request the row that sends it there. It then needs no slot and no primary. */
void catalog_take(struct request *rq);

/* A definition that MULTI has queued takes effect when the transaction has run. So little may be queued behind it. */
enum catalog_followers { FOLLOWERS_ANY, FOLLOWERS_WRITES, FOLLOWERS_DEFINITIONS };
enum catalog_followers catalog_followers_of(const struct request *rq);
/* Of a request that is no definition. NULL: it may be queued; else the error. */
const char *catalog_refuses_follower(enum catalog_followers allowed, const struct request *rq);

/* ADMIT_UNKNOWN: true if rq is the catalog's own "@APPLY command …", which then has become that command. */
bool catalog_own_command(struct conn *c, struct request *rq);

#endif
