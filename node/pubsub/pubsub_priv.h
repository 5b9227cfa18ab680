/* node/pubsub/pubsub_priv.h: what the files of this folder share. */
#ifndef MOON_NODE_PUBSUB_PUBSUB_PRIV_H
#define MOON_NODE_PUBSUB_PUBSUB_PRIV_H

#include "node/worker.h"
#include "shard/exec/spec.h"

/* ---- channels_cmd.c */
void channel__publish(struct call *c); /* PUBLISH */
void channel__spublish(struct call *c);

/* In cluster mode: a published message goes on to all other nodes; a sharded one to those of this group. */
void cluster_publish(const struct worker *w, bool sharded, struct bytes channel,
                     struct bytes message);

#endif
