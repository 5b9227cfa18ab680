/* node/cluster/handover.h: before a primary stops, an in-sync replica takes its place. */
#ifndef MOON_NODE_CLUSTER_HANDOVER_H
#define MOON_NODE_CLUSTER_HANDOVER_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/limits.h"

#define HANDOVER_POLL_MS 5

/* ---- any thread */
void handover_begin(void);
/* The node may stop: it has handed over, has nobody to hand over to, or has tried long enough. */
bool handover_is_over(void);
void handover_cancel(void); /* the node goes on after all */

/* ---- each worker its own: SHUTDOWN commands among w->outstanding. A handover waits for all other requests. */
extern uint32_t handover_shutdowns[SHARDS_MAX];

/* ---- the ctl thread, around each step of the group */
struct loop;
bool handover__is_stopping(void);
void handover__after_step(struct loop *l);

#endif
