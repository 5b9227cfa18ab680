/* node/data/replication/group/replica.h: the replica's side of group replication. Worker i % shards
 * receives flow i (the stream of the primary's shard i) and queues it in blocks. Every shard that
 * holds slots of that flow reads the queue and applies its own records. flow_priv.h has the
 * threading rules. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_REPLICA_H
#define MOON_NODE_DATA_REPLICATION_GROUP_REPLICA_H

#include "node/data/replication/group/flow_priv.h"

enum replica_stage {
    REPLICA_IDLE,
    REPLICA_DIALS,
    REPLICA_GREETS, /* The replica has sent MSYNC, its first handshake message. */
    /* The replica has sent HAVE, which describes its data, and waits for the resync plan. */
    REPLICA_ASKS,
    /* The resync plan has arrived, and takes effect when the workers are next paused. */
    REPLICA_PLANNED,
    REPLICA_STREAMS,
    REPLICA_DRAINS, /* The links are closed, but received data is still being applied. */
};
struct flow_block;
/* The receiving state of one flow (one primary shard's stream), owned by the worker that receives
 * it. */
struct flow_inlet {
    _Alignas(64) struct flow_link *link;
    uint64_t attempt; /* The connection attempt that `link` belongs to. */
    struct flow_layout layout;
    struct flow_block *newest;
    struct buf partial; /* The block being received. */
    uint64_t received;  /* The offset queued so far. */
    bool snapshot_due;
    struct flow_ack sent_ack;
    /* The last heartbeat reply (PONG) whose offset is not applied yet. Its `stamp` is 0 if there is
     * none. */
    struct flow_pong pong;
    uint64_t ping_ms;
    /* Other workers use the fields below. */
    _Atomic uint64_t queued_bytes, snapshot_bytes, heard_ms;
    /* Everything that the primary had written by this time is applied. */
    _Atomic uint64_t fresh_ms;
};
extern struct flow_replica {
    struct flow_inlet inlets[SHARDS_MAX];
    /* An enum replica_stage. Up to REPLICA_PLANNED, worker 0 advances it without pausing the other
     * workers. */
    _Atomic uint32_t stage;
    uint64_t attempt; /* Number of the current connection attempt. Older links are closed. */
    uint64_t down_ms; /* When streaming last stopped, or 0 if it never has. */
    struct flow_plan plan;
} flow_replica;
/* Returns true if a repair or full sync is about to begin. */
static inline bool flow__copy_is_due(void)
{
    return flow_replica.stage == REPLICA_PLANNED && flow_replica.plan.kind != FLOW_CONTINUE;
}

/* ---- The session with the primary (replica.c). */
/* Advances the session while the workers are paused, or ends it if `leave` is set. Returns true if
 * no session is active. */
bool flow__replica_paused(bool leave);
void flow__replica_accept(struct flow_worker *fw, struct flow_link *link, uint32_t flow,
                          uint64_t attempt);
void flow__replica_iteration(struct flow_worker *fw);
void flow__replica_output(struct flow_worker *fw, bool durable_rose);
void flow__replica_stop(struct flow_worker *fw);
void flow__replica_fail(const char *why); /* Ends the session. Any worker may call it. */

/* ---- The queues of received records (apply.c). */
/* Starts applying received records according to flow_replica.plan. Call it with the workers
 * paused. */
void flow__apply_begin(struct worker *w);
void flow__apply_clear(struct worker *w); /* Drops all data. Call it with the workers paused. */
/* Tells the search engine whether a full copy is being loaded. Call it with the workers paused. */
void flow__apply_report_loading(bool on);
void flow__apply_end(void); /* Frees the queues. Call it with the workers paused. */
/* Backpressure: while it returns false, the flow's socket is not read. */
bool flow__may_receive(struct flow_worker *fw, uint32_t flow);
/* Moves in->partial into the queue as a block. */
void flow__apply_queue(struct flow_inlet *in, enum flow_type type);
void flow__apply_iteration(struct flow_worker *fw);
/* With the workers paused: applies each multi-shard transaction that all its replication streams
 * have reached, or detects a circular wait. */
void flow__apply_paused(struct worker *w);
bool flow__apply_loaded(void); /* Returns true once every shard has applied the snapshot. */
/* Returns true if nothing more can be applied. Call it with the workers paused. */
bool flow__apply_drained(void);
/* Publishes this shard's applied offsets for acknowledgement. Call it after the iteration has
 * written the WAL. Returns true if they advanced. */
bool flow__apply_publish(struct flow_worker *fw);
struct flow_ack flow__apply_ack(uint32_t flow);

#endif
