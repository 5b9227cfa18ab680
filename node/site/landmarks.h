/* node/site/landmarks.h: adds the landmarks of shard/rdb/landmark.h to this
 * node's PSYNC stream. */
#ifndef MOON_NODE_SITE_LANDMARKS_H
#define MOON_NODE_SITE_LANDMARKS_H

#include "cluster/topology/slotmap.h"
#include "node/worker.h"

void landmarks_open(void); /* Sets the hooks through which the stream gets them. */
/* Appends a struct landmark_fork, or nothing. Any worker may call it. */
void landmarks_write_fork(struct buf *out);

#endif
