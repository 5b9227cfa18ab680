/* node/replication/group/replica.h: the replica's side. Flow i is received by worker i % shards, which queues it in blocks; every shard
 * that holds slots of that flow reads the queue and applies what is its own. Threads: flow_priv.h. */
#ifndef MOON_NODE_REPLICATION_GROUP_REPLICA_H
#define MOON_NODE_REPLICATION_GROUP_REPLICA_H

#include "node/replication/group/flow_priv.h"

#define FLOW_QUEUE_BYTES (4u << 20) /* with more the flow's socket is not read */

enum replica_stage {
    REPLICA_IDLE,
    REPLICA_DIALS,
    REPLICA_GREETS,  /* MSYNC was sent */
    REPLICA_ASKS,    /* HAVE was sent */
    REPLICA_PLANNED, /* the plan has come, and begins in a pause */
    REPLICA_STREAMS,
    REPLICA_DRAINS, /* the links are closed; what was received is still applied */
};
struct flow_block;
struct flow_inlet { /* one flow, on the worker that receives it */
    _Alignas(64) struct flow_link *link;
    uint64_t attempt; /* of that link */
    struct flow_layout layout;
    struct flow_block *newest;
    struct buf partial; /* of a block */
    uint64_t received;  /* offset */
    bool snapshot_due;
    struct flow_ack told;
    struct flow_pong pong; /* not reached yet; stamp 0: none */
    uint64_t ping_ms;
    /* Others use these. */
    _Atomic uint64_t queued_bytes, snapshot_bytes, heard_ms;
    _Atomic uint64_t fresh_ms; /* all that the primary had written by then is applied */
};
extern struct flow_replica {
    struct flow_inlet inlets[SHARDS_MAX];
    _Atomic uint32_t
        stage;        /* enum replica_stage; up to PLANNED worker 0 moves it without a pause */
    uint64_t attempt; /* links of earlier ones are closed */
    uint64_t down_ms; /* when it last ceased to stream; 0: it never streamed */
    struct flow_plan plan;
} flow_replica;
/* A repair or a full sync is about to begin. */
static inline bool flow__copy_is_due(void)
{
    return flow_replica.stage == REPLICA_PLANNED && flow_replica.plan.kind != FLOW_CONTINUE;
}

/* ---- replica.c: the session with the primary */
/* Paused. `leave`: the session is to end. False: it has not yet. */
bool flow__replica_paused(bool leave);
void flow__replica_accept(struct flow_worker *fw, struct flow_link *link, uint32_t flow,
                          uint64_t attempt);
void flow__replica_pass(struct flow_worker *fw);
void flow__replica_output(struct flow_worker *fw, bool durable_rose);
void flow__replica_stop(struct flow_worker *fw);
void flow__replica_fail(const char *why); /* any worker: ends the session */

/* ---- apply.c: the queues */
void flow__apply_begin(struct worker *w); /* paused: by flow_replica.plan */
void flow__apply_clear(struct worker *w); /* paused: drops all data */
void flow__apply_end(void);               /* paused */
void flow__apply_queue(struct flow_inlet *in, enum flow_type type); /* takes in->partial */
void flow__apply_pass(struct flow_worker *fw);
void flow__apply_paused(struct worker *w); /* groups over several shards or flows */
bool flow__apply_loaded(void);             /* every shard is past the snapshot */
bool flow__apply_drained(void);            /* paused: nothing more can be applied */
/* After the pass's write to the log: what this shard has applied may be acknowledged. True: there is more of it. */
bool flow__apply_publish(struct flow_worker *fw);
struct flow_ack flow__apply_ack(uint32_t flow);

#endif
