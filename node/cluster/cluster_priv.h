/* node/cluster/cluster_priv.h: between the files of this folder. */
#ifndef MOON_NODE_CLUSTER_CLUSTER_PRIV_H
#define MOON_NODE_CLUSTER_CLUSTER_PRIV_H

#include "node/cluster/cluster.h"

void cluster__on_map(void *ctx, struct slotmap *map, uint16_t me);
void cluster__drop_map(void); /* which no worker has taken yet */
void cluster__show_links(struct reply *r);
void cluster__reply_usage(struct call *c);
void cluster__tell_worker0(void); /* any thread: it looks at its answers */
void cluster__take_answers(struct worker *w);
void cluster__begin_pass(struct worker *w); /* takes a new map */
/* For CLUSTER ENABLE, on worker 0. The log that a node without cluster mode keeps; NULL: there is none. */
struct ctl *cluster__solo(void);
/* False: why_out says why, the log stays with the worker, and cluster mode is off again. */
MUST_CHECK bool cluster__move_log_to_thread(struct worker *w, char *why_out, size_t why_bytes);
/* At the start: turns cluster mode on if CLUSTER ENABLE once did. */
void cluster__follow_mark(struct io *io);

#endif
