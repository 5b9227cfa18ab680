/* node/data/replication/psync/replicas.h: the primary's side of PSYNC. A replica is a client
 * connection, served by the worker that owns the connection. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_REPLICAS_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_REPLICAS_H

#include "node/data/replication/role.h"

void replicas_run_replconf(struct call *c);
void replicas_run_sync(struct call *c); /* Handles SYNC and PSYNC. */
bool replicas_has(const struct conn *c);

/* ---- Called from the worker's hooks (node/data/replication/hooks.c). */
void replicas_send(struct worker *w);
void replicas_cron(struct worker *w);
void replicas_forget(struct conn *c);
/* Returns true if a replica of this worker has not been sent the whole stream. */
bool replicas_have_unsent(const struct worker *w);

/* ---- The callbacks of struct role_source (node/data/replication/role.h). */
void replicas_each(role_visit *visit, void *ctx);
uint64_t replicas_offset(void);
uint32_t replicas_count(const struct role_mark *mark, bool durable);

#endif
