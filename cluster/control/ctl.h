/* cluster/control/ctl.h: a node's interface to the Raft log. A ctl applies committed entries to
 * the topology, proposes changes, and publishes a new slot map when the topology has changed.
 *
 * The same calls hide two drivers. A standalone node writes the log by itself (raftlog/solo.h).
 * In cluster mode Raft does (raftlog/raftlog.h): a proposal is forwarded to the leader and
 * retried under the same request id until its result is known.
 *
 * All calls and callbacks happen on the thread that runs the event loop of `io`: the control
 * thread in cluster mode, otherwise worker 0. */
#ifndef MOON_CLUSTER_CONTROL_CTL_H
#define MOON_CLUSTER_CONTROL_CTL_H

#include "cluster/topology/slotmap.h"
#include "raftlog/raftlog.h"
#include "shard/base/clock.h"

struct ctl;

/* The addresses and flags that this node announces. The strings are borrowed for the call. */
struct ctl_self {
    struct bytes ip, hostname, zone;
    uint16_t port, tls_port, bus_port;
    uint32_t flags; /* TOPO_NODE_* bits. */
};
/* A committed entry at Raft index `index`. It applies to the topology of version `after`. */
struct ctl_delta {
    uint64_t after, index;
    struct bytes entry;
    uint64_t era; /* The era at `after`, or 0 if the sender does not say. */
};
/* The transport to other members. Messages are borrowed for the call, and may be lost,
 * duplicated or reordered. */
struct ctl_net {
    /* Sends to the Raft id `to`. `address` is its address in the Raft membership, or "" if
     * unknown. */
    void (*send)(void *ctx, uint64_t to, const char *address, uint16_t channel, uint8_t type,
                 struct bytes body);
    /* Called after each entry is applied. May be NULL. */
    void (*on_apply)(void *ctx, const struct ctl_delta *delta);
    /* Returns the Raft id to forward proposals to. If NULL, the leader known to the local Raft
     * log is used. */
    uint64_t (*leader)(void *ctx);
    void *ctx;
};
struct ctl_opts {
    struct io *io;
    const char *dir; /* An absolute path, borrowed for as long as the ctl is open. */
    const struct clock *clock;
    struct ctl_self self;
    /* The ids that the node takes if this is its first start. */
    struct topo_cluster_id new_cluster;
    struct topo_id new_node, new_group;
    bool lacks_wal; /* The node is configured to keep a WAL, but none exists yet. */
    /* Receives each new slot map with a reference, which the callee must release, and this
     * node's index in it. The first call comes at the end of ctl_open_*(). NULL if no maps are
     * wanted. */
    void (*on_map)(void *ctx, struct slotmap *map, uint16_t me);
    void *ctx;
    /* The remaining fields matter only with the Raft driver. */
    struct ctl_net net;
    uint64_t now_ms;      /* The same clock as in ctl_tick(). */
    uint64_t seed;        /* Seeds the election timeouts. */
    uint32_t patience_ms; /* How long a proposal waits for a leader; 0 means 5,000. */
};

/* Opens the log of a standalone node, blocking until it is read. On the first start it makes
 * this node a cluster of one. Fails like solo_open(); why_out names the file and offset. */
MUST_CHECK enum rc ctl_open_solo(const struct ctl_opts *opts, struct ctl **out, char *why_out,
                                 size_t why_bytes);
/* Like ctl_open_solo(), but with Raft and this node as the only voter; the log of a standalone
 * node is continued. A node that has already joined others resumes as their member, with the
 * last topology that it knew. */
MUST_CHECK enum rc ctl_open_voter(const struct ctl_opts *opts, struct ctl **out, char *why_out,
                                  size_t why_bytes);
/* Opens the log as the voter `id` of a fixed initial membership `first`, which must be the same
 * on every voter; later starts take the membership from the log. It does not create the cluster:
 * one of the voters must propose that. opts->new_cluster must be the same on all voters, and
 * opts->new_node unique. */
MUST_CHECK enum rc ctl_open_member(const struct ctl_opts *opts, uint64_t id,
                                   const struct rl_members *first, struct ctl **out, char *why_out,
                                   size_t why_bytes);
/* Waits for disk I/O in flight and closes the log. Pending calls end with CTL_UNKNOWN. */
void ctl_close(struct ctl *c);
/* Starts the proposals made since the last call, which would otherwise wait for the next tick.
 * Do not call it from a callback. */
void ctl_run(struct ctl *c);
/* Makes the next tick send all unanswered proposals again, because their route has changed. */
void ctl_resend(struct ctl *c);
/* Drives the timers from a monotonic clock. Call it about every 25 ms with Raft, and about once
 * a second on a standalone node. */
void ctl_tick(struct ctl *c, uint64_t now_ms);
/* Copies what this node announces. If the topology differs from it, a later tick proposes an
 * update. */
void ctl_set_self(struct ctl *c, const struct ctl_self *self);
/* Handles a message from another member; `from` is the Raft id of the link's peer. Returns false
 * if the message is not for the ctl. */
MUST_CHECK bool ctl_receive(struct ctl *c, uint64_t now_ms, uint64_t from, uint16_t channel,
                            uint8_t type, struct bytes body);

/* ---- Proposing changes. The caller embeds a ctl_call in its own state and keeps it until
 * `done` runs. */

enum ctl_outcome {
    CTL_APPLIED,
    CTL_REFUSED, /* A precondition failed; result.text says which. */
    /* The change may or may not take effect, because the log has stopped or there is no leader.
     * result.text says why. */
    CTL_UNKNOWN,
};
struct ctl_result {
    enum ctl_outcome outcome;
    uint64_t value;   /* See topology_result.value. */
    const char *text; /* The reason, or "" if applied. Valid only during the callback. */
};
#define CTL_TEXT_BYTES 240u /* The size of topology_result.text. */
struct ctl_call {
    /* Called once with the outcome. An applied entry is by then durable and applied on this
     * node, and its slot map is published. */
    void (*done)(struct ctl_call *call, const struct ctl_result *result);
    /* The remaining fields are private to the ctl. */
    struct ctl *ctl;
    struct ctl_call *next;
    uint64_t counter, sent_to, sent_ms, until_ms, index;
    uint32_t place; /* An enum call_place. */
    struct buf entry;
    struct rl_call log_call;
    struct ctl_result result;
    char text[CTL_TEXT_BYTES];
};
/* Proposes an entry of this type. On false, nothing was proposed and `done` will not be called;
 * *why_out is then a text that stays valid while the log is open. */
MUST_CHECK bool ctl_propose(struct ctl *c, struct ctl_call *call, uint32_t type, const void *body,
                            const char **why_out);

/* Error texts for proposals that failed. */
#define CTL_FORGOTTEN "this node was removed from its cluster: send it CLUSTER RESET"
#define CTL_JOINING "this node is joining a cluster: try again in a moment"
#define CTL_NO_QUORUM "the Raft log has no leader: most of its voters cannot be reached"

/* ---- Taking in committed state that other nodes have sent. */
/* Applies committed entries. Returns false if it could not apply all, usually because earlier
 * ones are missing. */
MUST_CHECK bool ctl_observe_entries(struct ctl *c, const struct ctl_delta *deltas, uint32_t count);
void ctl_observe_snapshot(struct ctl *c, struct bytes snapshot);

/* Returns true if the node would start with at least this version of the topology, even without a
 * majority. Otherwise it saves the topology without the usual pause; ask again in the next turn. */
bool ctl_store(struct ctl *c, uint64_t version);
/* Returns true while a save of the topology waits for the disk. */
bool ctl_is_storing(const struct ctl *c);

/* ---- Joining and leaving clusters. The functions with why_out run the event loop until they
 * finish, so do not call them from a callback. */

/* Sets the IP address that this node announces if ctl_self has none. */
void ctl_set_found_ip(struct ctl *c, const char *ip);
/* Makes new proposals fail with the text `why`. NULL allows proposals again. */
void ctl_freeze(struct ctl *c, const char *why);
/* Returns true if no proposal of this node is pending and the topology has its current
 * incarnation and addresses. */
bool ctl_is_idle(const struct ctl *c);
/* A node is a member once it has a member file, that is, once it has met other nodes. It must
 * become a member before it takes in another node. */
bool ctl_is_member(const struct ctl *c);
MUST_CHECK enum rc ctl_become_member(struct ctl *c, char *why_out, size_t why_bytes);
/* Discards this node's log and joins the cluster of `snapshot`, which must already have absorbed
 * this node. */
MUST_CHECK enum rc ctl_join(struct ctl *c, struct bytes snapshot, char *why_out, size_t why_bytes);
/* Discards this node's log and makes it the only node, without slots, of a new cluster. */
MUST_CHECK enum rc ctl_leave(struct ctl *c, struct topo_id as_node, char *why_out,
                             size_t why_bytes);
/* Discards this node's log but keeps its topology, under a new cluster id. With `founds` it
 * starts the new log as its only voter; otherwise it waits for the node that does. */
MUST_CHECK enum rc ctl_recover(struct ctl *c, struct topo_cluster_id cluster, bool founds,
                               char *why_out, size_t why_bytes);
/* Returns the Raft log, for changing the voters, or NULL with the standalone driver. */
struct rl *ctl_raft(struct ctl *c);

/* ---- Reading the ctl's state. Call these functions between callbacks. */
const struct topology *ctl_topology(const struct ctl *c);
struct topo_id ctl_me(const struct ctl *c);
/* Returns why the log has stopped, or NULL if it can be written. */
const char *ctl_failure(const struct ctl *c);
/* Has the Raft log and the member file written anew from memory, because they are damaged. */
void ctl_rewrite_files(struct ctl *c);
bool ctl_is_alone(const struct ctl *c); /* True with the standalone driver. */
/* The incarnation of this process, which is higher at every start. */
uint64_t ctl_incarnation(const struct ctl *c);
/* Returns the incarnation under which the topology lists this process, or 0 if it does not. That
 * happens when the node has restarted and not yet reached a majority, so its topology may be
 * stale, or when the node was forgotten. */
uint64_t ctl_listed_incarnation(const struct ctl *c);
bool ctl_is_forgotten(const struct ctl *c);
void ctl_status(const struct ctl *c, struct rl_status *out);

#endif
