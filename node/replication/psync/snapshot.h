/* node/replication/psync/snapshot.h: the RDB of a full sync, from the walk over the shards (node/persistence/dump.h) to the replicas. Replicas
 * that wait together and want the same form share one. */
#ifndef MOON_NODE_REPLICATION_PSYNC_SNAPSHOT_H
#define MOON_NODE_REPLICATION_PSYNC_SNAPSHOT_H

#include "node/replication/psync/backlog.h"

/* On worker 0: begins one if a replica waits. False: one still waits; call again soon. */
bool snapshot_begin(struct worker *w);
/* These two under the backlog's lock. Appends about `max` more bytes for r; true: they were the last. */
bool snapshot_read(struct replica *r, size_t max, struct buf *out);
void snapshot_trim(void); /* a replica has gone on, or is gone */

#endif
