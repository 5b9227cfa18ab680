/* node/dispatch/dispatch.h: the interface of dispatch, which decides where each request runs and
 * merges the answers. Workers call it from their event loops, and connections call it when they
 * close. It runs on the thread that holds the worker's run token. */
#ifndef MOON_NODE_DISPATCH_DISPATCH_H
#define MOON_NODE_DISPATCH_DISPATCH_H

#include "node/worker.h"
#include "shard/engine.h"
#include "shard/script/script.h"

struct push;

/* A larger scratch buffer for replies, such as w->txn.joined, is freed after use. */
#define JOINED_KEEP_BYTES (64u << 10)
#define STOPS_ERROR "ERR the server is shutting down"

/* ---- Running a batch and exchanging messages with other workers */
void dispatch_run(struct worker *w);           /* Runs the requests of the batch in order. */
void dispatch_take_requests(struct worker *w); /* Moves other workers' requests into the batch. */
void dispatch_take_answers(struct worker *w);
/* At the end of a loop iteration: makes queued messages visible and wakes their receivers. */
void dispatch_publish(struct worker *w);
/* Like dispatch_publish(), for another worker whose token we hold. */
void dispatch__publish_for(struct worker *owner);
/* Resumes connections under backpressure for which there is space now. */
void dispatch_retry_room(struct worker *w);
/* True if a message has arrived, or space that a connection waits for. */
bool dispatch_pending(struct worker *w);
/* Takes a closing connection with CONN_WAIT_ROOM off the wait list. */
void dispatch_leave_room(struct worker *w, struct conn *c);
/* Under `pipeline-order strict`, c may be parsed in steps (c->steps). dispatch_begin_step()
 * starts one, and dispatch_ends_step() returns true if this request is its last. */
void dispatch_begin_step(struct conn *c);
bool dispatch_ends_step(struct worker *w, struct conn *c, struct request *rq);
/* Resends the requests that other shards sent back, if c has memory for their answers now. */
void dispatch_resend(struct conn *c);
void dispatch_drop_returned(struct returned *list);
/* Releases output that waited for other shards' WALs. Call it at the end of a loop iteration,
 * after the WAL write. */
void commit_wait_look_at_output(struct worker *w);
void dispatch_durable(struct worker *w, uint64_t lsn);
/* Holds this iteration's pushes if they must wait for the WAL, and then returns true. They come
 * back through push_let_go(). */
MUST_CHECK bool dispatch_hold_pushes(struct worker *w, struct push *list);
/* After a WAL failure: sends errors in place of the answers that waited for it. */
void dispatch_fail_commit_waits(struct worker *w);
/* Runs the request on every shard. */
void dispatch_everywhere(struct worker *w, struct conn *c, struct request *rq);
void dispatch_merge_drop(struct merge *m); /* Frees a merge, also an incomplete one. */

/* backpressure.c: if w's undelivered push messages exceed their limit, stalls c and returns
 * true. */
bool dispatch_waits_for_pushes(struct worker *w, struct conn *c);

/* admit.c: replies an error to a request that was not admitted. For EXEC, this also discards the
 * transaction. */
void dispatch_refuse(struct conn *c, const struct request *rq, const char *error);

/* ---- MULTI and EXEC (multi.c) */
void multi_reset(struct conn *c); /* Has the effect of DISCARD and UNWATCH. */
void multi_join_drop(struct join *j);
/* If rq is an EXEC of c that will run, multi_each_of_exec() calls `each` for every queued
 * command in order. */
typedef void multi_visit(struct conn *c, const struct request *rq, void *ctx);
void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx);
/* Within a connection command that EXEC runs: gets the queued command `distance` positions away.
 * Returns false if there is none. */
bool multi_neighbour(struct conn *c, int32_t distance, struct request *out);

/* ---- Services that the node provides to scripts */
/* Each module sets its own fields of this struct in its `init` hook. */
extern struct script_host script_host;
/* Holds all shards until cross_leave_all(). In between, cross_run() on w->cross may use any key,
 * and each command is logged on its own, not as one transaction. Returns false if the node is
 * shutting down. */
MUST_CHECK bool cross_take_all(struct worker *w);
void cross_leave_all(struct worker *w);
/* If the node is above maxmemory, pauses all shards, evicts on each for one slice, and sends the
 * resulting pushes. It does so at most ten times a second. Returns true if it did; other
 * threads may then have worked on w's shard. Call it between two commands. */
MUST_CHECK bool dispatch_evict_now(struct worker *w);
/* Runs any data command on held shards, according to its spread. Scripts use it too. */
void multi_run_spread(struct cross *s, const struct request *rq, struct reply *reply);
bool script_run_here(struct shard *s, const struct request *rq, struct reply *reply);
/* busy.c implements these three callbacks of struct script_host. */
void busy_listen(void);
bool busy_stops(bool wrote);
void busy_set(bool on);
/* The admission step while a script runs too long. Returns false after replying BUSY. */
bool busy_admits(struct conn *c, const struct request *rq);

/* ask.c: runs engine_ask() on this node's shards. `foreign` is NULL, or marks by slot the data
 * to leave out; this function takes ownership of it. */
void dispatch_ask_engines(struct call *c, const struct engine *engine, struct bytes question,
                          engine_join *join, void *arg, bool *foreign);

/* The replication stream, which orders the effects of all shards for replicas
 * (node/replication/psync/feed.h). It is NULL while there is none, and changes only while all
 * shards are paused. */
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

/* Processes the RUN and CANCEL messages ("posts") of multi-shard transactions. Call it in each
 * batch, after taking in the requests (multishard.c). */
void multishard_take_posts(struct worker *w);
/* multishard_when_alone() calls `work` soon, at the end of one of w's loop iterations, when no
 * transaction has run on some shards but not yet on others. If there was no memory to arrange
 * that, `alone` is false. */
typedef void multishard_alone(struct worker *w, bool alone);
void multishard_when_alone(struct worker *w, multishard_alone *work);

#endif
