/* node/pubsub/pubsub_priv.h: what the files of this folder share. Workers call these functions. */
#ifndef MOON_NODE_PUBSUB_PUBSUB_PRIV_H
#define MOON_NODE_PUBSUB_PUBSUB_PRIV_H

#include "node/worker.h"
#include "shard/exec/spec.h"

/* ---- The pub/sub commands (channels_cmd.c) */
void channel__publish(struct call *c); /* Runs PUBLISH. */
void channel__spublish(struct call *c);

/* In cluster mode, forwards a published message to all other nodes, or a sharded one to the
 * other members of this group. */
void cluster_publish(const struct worker *w, bool sharded, struct bytes channel,
                     struct bytes message);

/* True for a channel on which only the cluster publishes. */
bool channel_is_reserved(const struct worker *w, enum channel_kind kind, struct bytes channel);
/* Runs PUBLISH or SPUBLISH with these arguments. */
void channel__publish_for_client(struct worker *w, enum channel_kind kind, const struct bytes *argv,
                                 struct reply *reply);

#endif
