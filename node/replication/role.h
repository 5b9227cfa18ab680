/* node/replication/role.h: whether this node is a primary or a replica, and what clients see of that: refusals, ROLE,
 * INFO replication, WAIT and WAITAOF. Shared by PSYNC (this folder) and the cluster's own replication. Any thread, unless
 * a function says otherwise. */
#ifndef MOON_NODE_REPLICATION_ROLE_H
#define MOON_NODE_REPLICATION_ROLE_H

#include "node/worker.h"

/* A replica refuses writes with READONLY, releases clients that wait to pop, and neither expires nor evicts: a key past its
 * time reads as absent until the primary deletes it. shard_apply() is not affected. Writes that were admitted before the call
 * still run. */
void role_set_replica(bool replica);

/* ---- refusals, by node.role_limits */

void role_set_limit(enum role_limit limit, bool on);
admit_step role_admits;
call_step role_refuses_call;
const char *role_script_refusal(bool writes, bool fresh_data); /* before a script with flags */

/* ---- what a kind of replication reports */

#define ROLE_HOST_BYTES 256
enum role_link { ROLE_CONNECT, ROLE_CONNECTING, ROLE_SYNC, ROLE_CONNECTED };
struct role_primary {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    enum role_link link;
    int64_t idle_s, down_s; /* since it was last heard; since the link broke, -1: it was never up */
    uint64_t sync_bytes;    /* received of the full sync under way */
};
enum role_sync { ROLE_WAITS, ROLE_COPIES, ROLE_ONLINE };
struct role_replica {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    enum role_sync state;
    uint64_t offset; /* acknowledged */
    int64_t lag_s;   /* since its last acknowledgement */
};
/* Lies behind every write that was answered when it was taken. */
struct role_mark {
    uint64_t lsn[SHARDS_MAX];                    /* in the log of each shard; 0: there is none */
    uint64_t ticket;                             /* in the PSYNC stream */
    uint64_t flow_stream, flow_ends[SHARDS_MAX]; /* in a cluster group */
};
typedef void role_visit(void *ctx, const struct role_replica *replica);
/* Called on any worker, side by side. */
struct role_source {
    bool (*primary)(struct role_primary *out); /* false: it follows nobody */
    void (*each_replica)(role_visit *visit, void *ctx);
    uint64_t (*offset)(void); /* of this node, comparable with those of its replicas */
    /* May be NULL. A client begins to wait: completes the mark, asks replicas to acknowledge. */
    void (*mark)(struct role_mark *mark);
    /* How many replicas have everything before the mark; durable: on their disks. */
    uint32_t (*count)(const struct role_mark *mark, bool durable);
};
void role_add_source(const struct role_source *source); /* once each, from a part's `open` */
/* A replica has acknowledged more: clients in WAIT look again. One load while none waits. */
void role_acknowledged(void);
/* Applies min-replicas-to-write now; it is done once a second anyway. */
void role_count_replicas(void);

/* ---- over all sources */

bool role_primary(struct role_primary *out);
void role_each_replica(role_visit *visit, void *ctx);
uint64_t role_offset(void);
uint32_t role_good_replicas(void); /* online, and within min-replicas-max-lag */
void role_mark_logs(struct role_mark *out);
void role_mark_replicas(struct role_mark *mark);
bool role_is_durable(const struct role_mark *mark); /* in this node's logs */
uint32_t role_count(const struct role_mark *mark, bool durable);

#endif
