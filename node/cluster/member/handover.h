/* node/cluster/member/handover.h: delays the shutdown of a primary until an in-sync replica has taken
 * its place. The thread that stops the node polls, while the control thread does the handover. */
#ifndef MOON_NODE_CLUSTER_MEMBER_HANDOVER_H
#define MOON_NODE_CLUSTER_MEMBER_HANDOVER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "shard/base/limits.h"

#define HANDOVER_POLL_MS 5

/* ---- Any thread may call these functions. */
void handover_begin(void);
/* Returns true if the node may stop: it has handed over, has no replica to hand over to, or has
 * tried long enough. */
bool handover_is_over(void);
void handover_cancel(void); /* Cancels the handover, if the node keeps running after all. */

/* For each worker, the number of requests in w->outstanding that a handover does not wait for,
 * because they themselves wait for the handover. These are SHUTDOWN and changes of definitions. */
extern uint32_t handover_exempt[SHARDS_MAX];
/* True from before this primary names its successor until it serves again or has lost its role. The
 * successor does not wait for the lease to expire. */
extern atomic_bool handover_has_successor;

/* ---- The control thread calls these before and after each step of the failover state machine. */
struct loop;
bool handover__is_stopping(void);
void handover__after_step(struct loop *l);

#endif
