/* node/cluster/member/cluster_priv.h: functions shared by the files of this folder. They run on the
 * workers unless noted otherwise. */
#ifndef MOON_NODE_CLUSTER_MEMBER_CLUSTER_PRIV_H
#define MOON_NODE_CLUSTER_MEMBER_CLUSTER_PRIV_H

#include "node/cluster/member/cluster.h"

void cluster__on_map(void *ctx, struct slotmap *map, uint16_t me);
void cluster__drop_map(void); /* Releases the newest slot map, which no worker has taken yet. */
void cluster__show_links(struct reply *r);
void cluster__reply_usage(struct call *c);
/* Wakes worker 0 to handle the control thread's answers. Any thread may call it. */
/* Raises cluster_map_version. Workers begin to watch it with the first call. */
void cluster__raise_version(void);
void cluster__notify_worker0(void);
void cluster__take_answers(struct worker *w);
/* Takes the newest slot map at the start of an event-loop iteration. */
void cluster__begin_iteration(struct worker *w);
/* Moves the Raft log from worker 0 to a new control thread. On false, why_out has the reason,
 * the log stays with the worker, and cluster mode is off again. */
MUST_CHECK bool cluster__move_log_to_thread(struct worker *w, char *why_out, size_t why_bytes);
/* At startup, turns cluster mode on if CLUSTER ENABLE was run on this data directory. */
void cluster__follow_mark(struct io *io);

#endif
