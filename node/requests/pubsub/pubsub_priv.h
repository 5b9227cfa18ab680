/* node/requests/pubsub/pubsub_priv.h: what the files of this folder share. Workers call these functions. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_PUBSUB_PRIV_H
#define MOON_NODE_REQUESTS_PUBSUB_PUBSUB_PRIV_H

#include "node/core/worker.h"
#include "shard/exec/spec.h"

/* ---- The pub/sub commands (channels_cmd.c) */
void channel__publish(struct call *c); /* Runs PUBLISH. */
void channel__spublish(struct call *c);

/* The kinds of message between nodes. The numbers are part of the protocol. */
enum broadcast_kind {
    BROADCAST_PLAIN,
    BROADCAST_SHARD,
    BROADCAST_EVENT,
    BROADCAST_ASKS, /* A plain message. A node on which it has subscribers answers with the next. */
    BROADCAST_HEARD,
    /* Notices of missed messages. The last is for all channels that begin so. */
    BROADCAST_MISSED,
    BROADCAST_MISSED_SHARD,
    BROADCAST_MISSED_PREFIX,
};
struct record_head {   /* The channel and the message follow this header. */
    uint32_t kind : 8; /* An enum broadcast_kind. */
    /* For BROADCAST_ASKS, how long it has been in the outbox. While it is there, when it came. */
    uint32_t age_us : 24;
    uint32_t channel_bytes, message_bytes;
};
static inline size_t record_bytes(struct record_head head)
{
    return sizeof head + head.channel_bytes + head.message_bytes;
}

/* In cluster mode, forwards a message to all other nodes. A sharded message (SPUBLISH) stays within
 * this group if no other group can have subscribers. */
void cluster_publish(const struct worker *w, enum broadcast_kind kind, struct bytes channel,
                     struct bytes message);
/* Publishes a message of another node on this one. */
void cluster_publish_here(struct worker *w, struct record_head head, struct bytes channel,
                          struct bytes message);
/* Takes a piece of another node's batch, on the control thread. */
struct broadcast_reader;
void arrivals__read(struct broadcast_reader *r, struct bytes piece);

/* These close the subscribers that have missed a message: those of its channel, or of any that begins so. */
void channel__lose(struct worker *w, enum channel_kind kind, struct bytes channel);
void channel__lose_prefix(struct worker *w, struct bytes prefix);

/* Returns the notice for a record, whose channel is the start of `name`. Unless it `is_exact`, it covers the
 * channel's workspace, or else its first byte. */
struct record_head missed__notice(struct record_head head, struct bytes name, bool is_exact);
/* These add the notices that the list lacks, for one record or for those that end after `sent` bytes. The
 * notices of a long list cover more channels, so it always fits in one piece. */
void missed__add(struct buf *notices, struct record_head head, struct bytes name);
void missed__add_batch(struct buf *notices, struct bytes batch, size_t sent);
void missed__tell(struct worker *w, struct record_head notice, struct bytes name);
/* Closes a channel's subscribers on all nodes. Unless `name` is whole, it is the channel's start. */
void missed__everywhere(struct worker *w, enum channel_kind kind, struct bytes name, bool is_whole);

/* Which subscribers get a keyspace event. A proxy-mode client gets the events of the primaries of
 * all groups. Any other client gets those of its own node. The last two values are for
 * channel_publish_by_transport(). */
enum hearers {
    HEARD_BY_ALL,
    HEARD_AT_ONE_ADDRESS,
    HEARD_AT_THIS_NODE,
    HEARD_PLAIN,
    HEARD_OVER_TLS
};
void channel__publish_event(struct worker *w, enum hearers by, struct bytes channel,
                            struct bytes message);

/* Returns the monotonic time since which this node has subscribers for the channel, or UINT64_MAX. */
uint64_t channel__heard_since(struct bytes channel);
/* True for a channel on which only the cluster publishes. */
bool channel_is_reserved(const struct worker *w, enum channel_kind kind, struct bytes channel);
/* Runs PUBLISH or SPUBLISH with these arguments. */
void channel__publish_for_client(struct worker *w, enum channel_kind kind, const struct bytes *argv,
                                 struct reply *reply);

#endif
