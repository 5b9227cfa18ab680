/* node/data/replication/psync/snapshot.h: delivers the RDB of a full sync to replicas. The dump's
 * thread (node/data/persistence/dump.h) fills a buffer, and each replica's worker sends from it.
 * Replicas that wait at the same time and want the same form share one snapshot. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_SNAPSHOT_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_SNAPSHOT_H

#include "node/data/replication/psync/backlog.h"

/* Starts a snapshot if a replica is waiting for one. Returns false if one was waiting, in which
 * case the caller calls again soon. Runs on worker 0. */
bool snapshot_begin(struct worker *w);
/* Appends about `max` more snapshot bytes for `r`, and returns true if they were the last. The
 * caller holds the backlog lock. */
bool snapshot_read(struct replica *r, size_t max, struct buf *out);
/* Frees the bytes that all replicas have been sent. The caller holds the backlog lock. */
void snapshot_trim(void);

#endif
