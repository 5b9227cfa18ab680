/* node/pubsub/channels.h: messages to all who have subscribed to a channel. */
#ifndef MOON_NODE_PUBSUB_CHANNELS_H
#define MOON_NODE_PUBSUB_CHANNELS_H

#include "node/pubsub/subscribers.h"

/* Tells all who have subscribed to it, and to a pattern that it matches (kind PLAIN); returns how many. By push.h, which says
 * when it arrives and who `w` is. Without subscribers it costs a look. */
uint64_t channel_publish(struct worker *w, enum channel_kind kind, struct bytes channel,
                         struct bytes message);
/* The same, and to the other nodes of a cluster, whose subscribers are not counted. */
uint64_t channel_publish_everywhere(struct worker *w, enum channel_kind kind, struct bytes channel,
                                    struct bytes message);
/* PUBLISH and SPUBLISH of a script that runs on that shard. False: it is another command. */
bool channel_run_in_script(struct shard *s, const struct request *rq, struct reply *reply);

#endif
