/* node/dispatch/dispatch.h: where a request runs, as workers and connections see it: the steps of a pass that
 * belong to it, and what ends with a connection. */
#ifndef MOON_NODE_DISPATCH_DISPATCH_H
#define MOON_NODE_DISPATCH_DISPATCH_H

#include "node/worker.h"
#include "shard/engine.h"
#include "shard/script/script.h"

struct push;

#define JOINED_KEEP_BYTES (64u << 10) /* of w->txn.joined */
#define STOPS_ERROR "ERR the server is shutting down"

/* ---- dispatch.c */
void dispatch_run(struct worker *w);           /* the batch, in order */
void dispatch_take_requests(struct worker *w); /* from peers into the batch */
void dispatch_take_answers(struct worker *w);
void dispatch_publish(
    struct worker *w); /* end of pass: messages become visible, sleepers are woken */
void dispatch__publish_for(struct worker *owner); /* the same, of a worker whose token we hold */
void dispatch_retry_room(struct worker *w);       /* who found no room, where there is some now */
bool dispatch_pending(struct worker *w); /* a message waits, or room that somebody waits for */
void dispatch_leave_room(struct worker *w, struct conn *c); /* CONN_WAIT_ROOM, and it closes */
/* pipeline-order strict: c is parsed in steps (c->steps). One begins; and does it end before this request? */
void dispatch_begin_step(struct conn *c);
bool dispatch_ends_step(struct worker *w, struct conn *c, struct request *rq);
/* Sends requests that were given back again, if c takes answers now. */
void dispatch_resend(struct conn *c);
void dispatch_drop_returned(struct returned *list);
/* The end of a pass, after the log: output whose gates have opened may leave. */
void gate_look_at_output(struct worker *w);
void dispatch_durable(struct worker *w, uint64_t lsn);
/* True: pushes that were made in this pass wait for the log, and come back by push_let_go(). */
MUST_CHECK bool dispatch_hold_pushes(struct worker *w, struct push *list);
/* The log failed: answers that wait for it leave as errors. */
void dispatch_fail_gated(struct worker *w);
void dispatch_everywhere(struct worker *w, struct conn *c, struct request *rq); /* on every shard */
void dispatch_merge_drop(struct merge *m); /* the connection is gone */

/* ---- backpressure.c: true: c waits, because what w has to tell is far ahead of its delivery (push.h) */
bool dispatch_waits_for_pushes(struct worker *w, struct conn *c);

/* ---- admit.c: a request that was not admitted */
void dispatch_refuse(struct conn *c, const struct request *rq, const char *error);

/* ---- multi.c */
void multi_reset(struct conn *c); /* DISCARD, and UNWATCH */
void multi_join_drop(struct join *j);
/* If rq, which c has sent, is an EXEC that will run: all that it runs, in order. */
typedef void multi_visit(struct conn *c, const struct request *rq, void *ctx);
void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx);
/* In a command about the connection that an EXEC runs: the one so many places from it. False: there is none. */
bool multi_neighbour(struct conn *c, int32_t distance, struct request *out);

/* ---- what scripts of any shard ask of the node */
extern struct script_host script_host; /* parts set their own fields in `init` */
/* All shards are w's until the second call: commands run by cross_run() on w->cross, which may name any key, each in the log
 * for itself. False: the node stops. */
MUST_CHECK bool cross_take_all(struct worker *w);
void cross_leave_all(struct worker *w);
/* Any data command, by its spread, on held shards; also for those of scripts. */
void multi_run_spread(struct cross *s, const struct request *rq, struct reply *reply);
bool script_run_here(struct shard *s, const struct request *rq, struct reply *reply);
/* busy.c, for struct script_host */
void busy_listen(void);
bool busy_stops(bool wrote);
void busy_set(bool on);
/* admit.c asks this while a script takes long. False: the request was answered BUSY. */
bool busy_admits(struct conn *c, const struct request *rq);

/* ---- ask.c: engine_ask() on the shards of this node. foreign is NULL or says by slot what to leave out; it is freed. */
void dispatch_ask_engines(struct call *c, const struct engine *engine, struct bytes question,
                          engine_join *join, void *arg, bool *foreign);

/* The stream that orders the effects of all shards for replicas (replication/psync/feed.h). It is NULL while there is none, and
 * changes only while all shards are paused. */
extern const struct effect_feed {
    void (*flush)(void);
    void (*part_begin)(struct shard *s);
    void (*part_end)(struct shard *s, const struct tx *tx);
    void (*publish)(bool sharded, struct bytes channel, struct bytes message);
} * dispatch_feed;
static inline void dispatch_flush_feed(void)
{
    if (unlikely(dispatch_feed != NULL)) dispatch_feed->flush();
}

/* ---- multishard.c: with each batch, after the messages that came before them */
void multishard_take_posts(struct worker *w);
/* Calls `work` soon, at the end of a pass of w, while no transaction is under way on any shard: none has run here and not
 * yet there. alone false: there was no memory for it. */
typedef void multishard_alone(struct worker *w, bool alone);
void multishard_when_alone(struct worker *w, multishard_alone *work);

#endif
