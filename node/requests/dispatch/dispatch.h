/* node/requests/dispatch/dispatch.h: the interface of dispatch, which decides where each request
 * runs. Workers call it from their event loops, and connections call it when they
 * close. It runs on the thread that holds the worker's run token. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_DISPATCH_H
#define MOON_NODE_REQUESTS_DISPATCH_DISPATCH_H

#include "node/core/worker.h"
#include "node/requests/dispatch/condition.h"
#include "shard/engine.h"
#include "shard/script/script.h"

struct push;

#define STOPS_ERROR "ERR the server is shutting down"

/* ---- Running a batch and exchanging messages with other workers */
void dispatch_run(struct worker *w);           /* Runs the requests of the batch in order. */
void dispatch_take_requests(struct worker *w); /* Moves other workers' requests into the batch. */
void dispatch_take_answers(struct worker *w);
/* At the end of a loop iteration: makes queued messages visible and wakes their receivers. */
void dispatch_publish(struct worker *w);
/* Like dispatch_publish(), for another worker whose token we hold. */
void dispatch__publish_for(struct worker *owner);
/* Resumes the connections of w->queue whose wait is over. */
void dispatch_resume_queue(struct worker *w);
/* True if a message has arrived, or a resource that a queued connection waits for has become
 * available. */
bool dispatch_pending(struct worker *w);
/* Resends the requests that other shards sent back, if c has memory for their answers now. */
void dispatch_resend(struct conn *c);
/* Takes a closing connection off the lists of dispatch, and frees its unanswered requests. */
void dispatch_conn_closes(struct conn *c);
/* Runs the command `slice` on every shard instead of c's request rq, and discards its reply.
 * Returns false if the request was postponed instead, or c has closed. */
bool dispatch_slice(struct conn *c, const struct request *rq, const struct cmd_spec *slice);
/* If w's undelivered push messages exceed their limit, postpones c's request and returns true. */
bool dispatch_waits_for_pushes(struct worker *w, struct conn *c);
/* Replies an error to a request that was not admitted, and returns ADMISSION_REFUSED. For EXEC,
 * this also discards the transaction. */
enum admission dispatch_refuse(struct conn *c, const struct request *rq, const char *error);
/* Makes c a candidate for moving to another worker. This happens when it gets a reply, because
 * it is then in use and about to be idle. */
COLD void balance_offer(struct conn *c);

/* ---- Steps. A step is a function that answers a request while some shards are held. TXN uses
 * steps for its commands and its commit. */
struct step {
    uint64_t shards; /* Mask of the shards that the step needs. */
    bool writes;
    /* If not NULL, calls `each` for every key that the step uses and that the request does not
     * name. */
    bool (*each_key)(struct step *s, bool (*each)(void *ctx, const struct db_key *key), void *ctx);
    void (*run)(struct step *s, struct worker *w, struct reply *reply);
};
/* Runs the step, or replies why it cannot run. All earlier requests of c must be answered. Returns
 * false if the request was postponed or c has closed. */
bool dispatch_step(struct conn *c, const struct request *rq, struct step *s);

/* ---- MULTI and EXEC (multi.c) */
void multi_reset(struct conn *c); /* Has the effect of DISCARD and UNWATCH. */
/* Returns the slot of c's first watched key, and whether it watches keys of other slots too. */
uint16_t multi_watched_slot(const struct conn *c, bool *several_out);
void multi_readdress(struct conn *c); /* Computes the slots of the queued commands anew. */
/* Makes the next transaction fail, which a pipeline would run unguarded. UNWATCH ends that. */
void multi_note_refused_watch(struct conn *c);
void multi_spoil_watch(struct conn *c); /* Makes EXEC answer as if a watched key had changed. */
/* If rq is an EXEC of c that will run, multi_each_of_exec() calls `each` for every queued
 * command in order. */
typedef void multi_visit(struct conn *c, const struct request *rq, void *ctx);
void multi_each_of_exec(struct conn *c, const struct request *rq, multi_visit *each, void *ctx);
/* Call it from a connection command that EXEC is running. It gets the queued command `distance`
 * positions away, and returns false if there is none. */
bool multi_neighbour(struct conn *c, int32_t distance, struct request *out);

/* Identifies a connection's watched keys, for shard_watch_changed(). */
struct watch_ticket {
    uint64_t watcher, shards, is_spoiled;
};
struct watch_ticket multi_watch_ticket(const struct conn *c);
/* Ends c's MULTI, whose data commands go to `each` to be run elsewhere. `denied` is NULL, or the error
 * for a command that the user may no longer run. Returns the placeholder of the EXEC's reply. */
typedef void multi_taker(void *ctx, const struct request *rq, uint8_t proto, const char *denied);
uint32_t multi_send_away(struct conn *c, multi_taker *each, void *ctx);
/* Lists the conditions of c's EXEC, each with its read. Call it before multi_send_away(). */
typedef void multi_condition_taker(void *ctx, const struct request *read,
                                   struct condition condition, const char *denied);
void multi_each_condition(struct conn *c, multi_condition_taker *each, void *ctx);
/* Takes the reply of those commands, drops the watched keys, and runs the connection commands. */
void multi_come_back(struct conn *c, uint32_t pend, struct bytes wire);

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
void dispatch_run_held(struct cross *s, const struct request *rq, struct reply *reply);
bool script_run_here(struct shard *s, const struct request *rq, struct reply *reply);
/* busy.c implements these three callbacks of struct script_host. */
void busy_listen(void);
bool busy_stops(bool wrote);
void busy_set(bool on);
/* The admission step while a script runs too long. Returns false after replying BUSY. */
bool busy_admits(struct conn *c, const struct request *rq);

/* Runs engine_ask() on this node's shards (ask.c). `foreign` is NULL, or has a flag for each slot
 * whose data to leave out; this function takes ownership of it. */
void dispatch_ask_engines(struct call *c, const struct engine *engine, struct bytes question,
                          engine_join *join, void *arg, bool *foreign);

/* The replication stream, which orders the effects of all shards for replicas
 * (node/data/replication/psync/feed.h). It is NULL while there is none, and changes only while all
 * shards are paused. */
extern const struct effect_feed {
    void (*flush)(void);
    void (*publish)(bool sharded, struct bytes channel, struct bytes message);
} *dispatch_feed;
static inline void dispatch_flush_feed(void)
{
    if (unlikely(dispatch_feed != NULL)) dispatch_feed->flush();
}

#endif
