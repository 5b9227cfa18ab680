/* node/replication/psync/replicas.h: the primary's side of PSYNC. A replica is a client connection, served by its own worker. */
#ifndef MOON_NODE_REPLICATION_PSYNC_REPLICAS_H
#define MOON_NODE_REPLICATION_PSYNC_REPLICAS_H

#include "node/replication/role.h"

void replicas_run_replconf(struct call *c);
void replicas_run_sync(struct call *c); /* and PSYNC */
bool replicas_has(const struct conn *c);

/* ---- steps of the worker's part */
void replicas_send(struct worker *w);
void replicas_cron(struct worker *w);
void replicas_forget(struct conn *c);
bool replicas_owed(const struct worker *w); /* some of the stream has not been sent */

/* ---- as struct role_source */
void replicas_each(role_visit *visit, void *ctx);
uint64_t replicas_offset(void);
uint32_t replicas_count(const struct role_mark *mark, bool durable);

#endif
