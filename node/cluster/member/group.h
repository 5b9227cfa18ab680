/* node/cluster/member/group.h: runs the failover state machine (cluster/failover/failover.h) for this
 * node's group, on the control thread. It connects that machine to the bus, the Raft log and the
 * data plane (node/data/replication/group). */
#ifndef MOON_NODE_CLUSTER_MEMBER_GROUP_H
#define MOON_NODE_CLUSTER_MEMBER_GROUP_H

#include "cluster/failover/failover.h"
#include "node/cluster/member/cluster.h"

/* The directives in settings.c write this struct. cluster_group_settings_changed() then
 * publishes a copy for other threads. */
extern struct group_settings cluster_group_settings;
void cluster_group_settings_changed(void);

/* ---- Functions and variables for any thread. */
struct group_settings cluster_group_settings_copy(void);
/* True once requests have been held back long enough and are refused: the failover state machine
 * has ordered GROUP_REFUSE, or the node is taking long to load. */
extern atomic_bool cluster_group_refusing;
extern atomic_bool cluster_group_promotion_due;   /* A copy of group_status.promotion_due. */
extern _Atomic uint64_t cluster_group_lost_bytes; /* A copy of group_status.lost_bytes, for INFO. */

/* ---- Functions for the control thread only. */
struct group *cluster_group(void);
/* A hook that node/data/backup/rollback.c sets: the WAL lacks the keys of slots that moved here. */
extern bool (*cluster_group_lacks_import)(const struct group_inputs *in);
/* A command that waits for the group. `is_over` is called after every step, and with NULL when
 * the node stops. Once it returns true, the wait is not touched again. */
struct group_wait {
    bool (*is_over)(struct group_wait *wait, const struct group_inputs *in);
    struct group_wait *next;
};
void cluster_group_wait(struct group_wait *wait);

#endif
