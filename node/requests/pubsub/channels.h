/* node/requests/pubsub/channels.h: publishes messages to a channel's subscribers on all workers. The
 * caller must hold the run token of the worker `w` that it passes. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_CHANNELS_H
#define MOON_NODE_REQUESTS_PUBSUB_CHANNELS_H

#include "node/requests/pubsub/subscribers.h"

/* Sends a message to the channel's subscribers on this node, and for CHANNEL_PLAIN to those of
 * matching patterns. Returns their number. node/core/push.h says when it arrives. Without subscribers
 * it costs only a lookup. */
uint64_t channel_publish(struct worker *w, enum channel_kind kind, struct bytes channel,
                         struct bytes message);
/* Like channel_publish(), but only for the subscribers that use TLS, or only for the others. */
void channel_publish_by_transport(struct worker *w, bool tls, struct bytes channel,
                                  struct bytes message);
/* Like channel_publish(), and also sends it to replicas and to the other nodes of a cluster.
 * Their subscribers are not counted. */
uint64_t channel_publish_everywhere(struct worker *w, enum channel_kind kind, struct bytes channel,
                                    struct bytes message);
/* True if `wire`, the start of a push from another node, is a message and not an invalidation. */
static inline bool channel_is_sent_back(struct bytes wire)
{
    return wire.len > 1 && wire.data[1] == '3';
}
/* Publishes a message that a forwarded request has sent back. Returns false for any other push. */
bool channel_take_back(struct worker *w, struct bytes wire);
/* Gives up such a message, of which `wire` is at least the first kilobyte. Its subscribers are closed. */
void channel_give_up(struct worker *w, struct bytes wire);
/* True if the messages that wait for other nodes take much of the free memory, or if that workspace has had
 * its share of them. */
bool channel_is_backed_up(uint64_t tenant);
/* Counts a message that is still arriving among those. A negative size takes that back. */
void channel_expect(int64_t bytes);
/* False if they take so much that the workspace of this key or channel may add none. */
bool channel_may_queue(struct bytes name);
#define ERR_UNDELIVERED                                                                            \
    "OOM the messages that are not yet delivered take too much memory. Publish less at once"
/* These two handlers answer other nodes, for their clients' PUBLISH and PUBSUB NUMPAT
 * (node/cluster/proxy/peer.c). */
cmd_run_conn channel_run_audience, channel_run_patterns;
/* Runs PUBLISH or SPUBLISH for a script on that shard. Returns false for any other command. */
bool channel_run_in_script(struct shard *s, const struct request *rq, struct reply *reply);
/* Returns what that command would reply now, without publishing. */
uint64_t channel_count_in_script(const struct request *rq);

#endif
