/* node/cluster/member/watchdog.h: the control thread watches the shards and their disks, because a node
 * whose shards hang would otherwise keep sending heartbeats while it serves no client. */
#ifndef MOON_NODE_CLUSTER_MEMBER_WATCHDOG_H
#define MOON_NODE_CLUSTER_MEMBER_WATCHDOG_H

#include "node/cluster/member/cluster.h"

struct watchdog_report {
    /* A shard or its disk has made no progress for so long that a replica should take over. */
    bool shard_hangs, disk_hangs;
    /* The share of the last ten seconds or so in which a request would have waited for some
     * shard, for the disk or for the paused process. */
    uint32_t blocked_percent;
    /* The part of that for which the node's work is not to blame, and the share in which anything
     * held the node up (group_inputs). */
    uint32_t stalled_percent, strained_percent;
    /* The longest that a request would have waited for a shard in the last ten to twenty
     * seconds. */
    uint32_t delay_ms;
    /* How long the current unanswered probe has been waiting. */
    uint32_t waiting_ms;
};

/* Returns the latest findings. Called on the control thread. */
struct watchdog_report watchdog_report(void);
/* Answers the watchdog's probe. Each worker calls it at the start of an event-loop iteration. */
void watchdog_answer(struct worker *w);

#endif
