/* node/cluster/cluster_priv.h: between the files of this folder. */
#ifndef MOON_NODE_CLUSTER_CLUSTER_PRIV_H
#define MOON_NODE_CLUSTER_CLUSTER_PRIV_H

#include "node/cluster/cluster.h"

void cluster__on_map(void *ctx, struct slotmap *map, uint16_t me);
void cluster__show_links(struct reply *r);
void cluster__reply_usage(struct call *c);
void cluster__tell_worker0(void); /* any thread: it looks at its answers */
void cluster__take_answers(struct worker *w);
void cluster__begin_pass(struct worker *w); /* takes a new map */

#endif
