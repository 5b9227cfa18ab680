/* node/cluster/group.h: this node in its group. Runs cluster/failover/failover.h on the ctl thread, between the bus, the control
 * log and the data plane (node/replication/group). */
#ifndef MOON_NODE_CLUSTER_GROUP_H
#define MOON_NODE_CLUSTER_GROUP_H

#include "cluster/failover/failover.h"
#include "node/cluster/cluster.h"

/* As the rows of settings.c write them; the ctl thread gets a copy by the call below. */
extern struct group_settings cluster_group_settings;
void cluster_group_settings_changed(void);

/* ---- any thread */
struct group_settings cluster_group_settings_copy(void);
/* Requests have been held long enough: GROUP_REFUSE, or the node is still loading. */
extern atomic_bool cluster_group_refusing;
extern atomic_bool cluster_group_promotion_due;   /* of group_status */
extern _Atomic uint64_t cluster_group_lost_bytes; /* of group_status, for INFO */

/* ---- the ctl thread */
struct group *cluster_group(void);
/* A command that waits for the group. `is_over` is asked after every step, with NULL when the node stops; once it
 * says true, the wait is not touched again. */
struct group_wait {
    bool (*is_over)(struct group_wait *wait, const struct group_inputs *in);
    struct group_wait *next;
};
void cluster_group_wait(struct group_wait *wait);

#endif
