/* node/data/replication/role.h: whether this node is a primary or a replica, and how that shows to
 * clients: refused commands, ROLE, INFO replication, WAIT and WAITAOF. Both kinds of replication
 * (psync/ and group/) register a role_source here, so these commands work the same for either.
 * Any thread may call a function unless its comment says otherwise. */
#ifndef MOON_NODE_DATA_REPLICATION_ROLE_H
#define MOON_NODE_DATA_REPLICATION_ROLE_H

#include "node/core/worker.h"

/* Sets the node's role, while the workers are paused or the node is loading. A replica refuses
 * writes with READONLY, releases clients in blocking pops, and neither expires nor evicts keys:
 * an expired key reads as absent until the primary deletes it. shard_apply() is not affected,
 * and writes admitted before the call still run. */
void role_set_replica(bool replica);

/* ---- Refusing commands according to node.role_limits. */

void role_set_limit(enum role_limit limit, bool on);
bool role_admits(struct conn *c, struct request *rq); /* Returns false after replying an error. */
call_step role_refuses_call;
/* Disconnects the worker's clients that are blocked in a write command, with this error. */
void role_release_writers(struct worker *w, const char *error);
/* Returns the error for a script with these needs, or NULL if it may run. */
const char *role_script_refusal(bool writes, bool fresh_data);

/* ---- Callbacks into node/data/site, which sets them before the workers start. */
extern struct role_site {
    const char *(*refuses)(const struct conn *c, bool writes);
    void (*open_soon)(void);
    bool (*awaits_election)(void);
    void (*mark_snapshot)(struct buf *about);
} role_site;

/* ---- The state that each kind of replication reports through its role_source. */

#define ROLE_HOST_BYTES 256
enum role_link { ROLE_CONNECT, ROLE_CONNECTING, ROLE_SYNC, ROLE_CONNECTED };
struct role_primary {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    enum role_link link;
    /* Seconds since the primary was last heard, and since the link broke (-1 if it was never
     * up). */
    int64_t idle_s, down_s;
    uint64_t sync_bytes; /* Bytes received in the current full sync. */
    bool is_stopped;     /* A write of the primary could not be applied. */
};
enum role_sync { ROLE_WAITS, ROLE_COPIES, ROLE_ONLINE };
struct role_replica {
    char host[ROLE_HOST_BYTES];
    uint32_t port;
    enum role_sync state;
    uint64_t offset; /* The offset that the replica has acknowledged. */
    int64_t lag_s;   /* Seconds since its last acknowledgement. */
};
/* A mark is a position that covers every write acknowledged before the mark was taken. WAIT
 * waits for it. */
struct role_mark {
    uint64_t lsn[SHARDS_MAX]; /* Position in each shard's WAL, or 0 without one. */
    uint64_t ticket;          /* Position in the PSYNC stream. */
    /* Position in a cluster group's replication stream. */
    uint64_t flow_stream, flow_ends[SHARDS_MAX];
};
typedef void role_visit(void *ctx, const struct role_replica *replica);
/* The callbacks of one kind of replication. Several workers may call them concurrently. */
struct role_source {
    /* Describes the primary. Returns false if this source follows none. */
    bool (*primary)(struct role_primary *out);
    void (*each_replica)(role_visit *visit, void *ctx);
    /* Returns this node's offset, comparable with those of its replicas. */
    uint64_t (*offset)(void);
    uint64_t (*kept_bytes)(void); /* Returns how much of the stream is kept in memory. */
    /* Optional. Called when a client begins to wait: fills in this source's fields of the mark
     * and asks the replicas to acknowledge. */
    void (*mark)(struct role_mark *mark);
    /* Returns how many replicas have everything before the mark; with `durable`, on their disks. */
    uint32_t (*count)(const struct role_mark *mark, bool durable);
};
/* Registers a source. Call it once, from a worker_module's `open` hook. */
void role_add_source(const struct role_source *source);
/* Wakes the clients in WAIT after a replica has acknowledged more. It costs one atomic load if
 * no client waits. */
void role_acknowledged(void);
/* Re-evaluates min-replicas-to-write now. This also happens once a second. */
void role_count_replicas(void);

/* ---- Queries across all sources. */

uint64_t role_kept_bytes(void);
bool role_primary(struct role_primary *out);
void role_each_replica(role_visit *visit, void *ctx);
uint64_t role_offset(void);
/* Counts the replicas that are online and within min-replicas-max-lag. */
uint32_t role_good_replicas(void);
void role_mark_logs(struct role_mark *out);
void role_mark_replicas(struct role_mark *mark);
/* Returns true if this node's WAL is synced up to the mark. */
bool role_is_durable(const struct role_mark *mark);
uint32_t role_count(const struct role_mark *mark, bool durable);

#endif
