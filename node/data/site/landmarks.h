/* node/data/site/landmarks.h: adds landmarks (shard/rdb/landmark.h) to this node's PSYNC stream. These
 * markers let `moonctl import` follow slot moves and failovers. */
#ifndef MOON_NODE_DATA_SITE_LANDMARKS_H
#define MOON_NODE_DATA_SITE_LANDMARKS_H

#include "cluster/topology/slotmap.h"
#include "node/core/worker.h"

void landmarks_open(void); /* Installs the hooks that add landmarks to the stream. */
/* Adds a landmark to the stream. The caller holds the backlog lock. */
void landmarks_add(const char *prefix, struct bytes head, struct bytes body);
/* Appends the stream positions at this node's promotion (a struct landmark_fork), if they were
 * recorded. Any worker may call it. */
void landmarks_write_fork(struct buf *out);

#endif
