/* node/requests/dispatch/block.h: connections that are blocked on keys (BLPOP, BZPOPMIN, …). These
 * functions run on the thread that holds the worker's run token. block.c describes the design. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_BLOCK_H
#define MOON_NODE_REQUESTS_DISPATCH_BLOCK_H

#include "node/core/worker.h"

struct blocked;
struct block_note;
/* Per-worker state. It is public because the inline functions below check it for every batch. */
struct block_work {
    /* Incoming notes from any worker. A note is a message about a blocked command. */
    struct inbox notes;
    /* Answers to be sent at the end of the loop iteration. */
    struct block_note *served_head, **served_tail;
    uint64_t visits; /* Mask of the shards to which this worker has sent notes. */
    /* `kept` is the mask of the shards on which this thread has locked keys for blocked moves (such
     * as BLMOVE). `kept_for` is the mask of the other shards that those moves need. */
    uint64_t kept, kept_for;
    /* Messages for this shard about blocked commands that wait for a key lock, oldest first. */
    struct block_note *parked, **parked_tail;
    struct unlock_wait locks;
    uint32_t count; /* Number of blocked connections. */
};
static inline struct block_work *block_work(const struct worker *w)
{
    return module_state(w, block);
}

/* For a SPREAD_WAIT_READ or SPREAD_JOB command: false if this call cannot block, and so can run
 * like a plain single-key command (SPREAD_KEY). */
bool block_may_wait(const struct request *rq);
/* Runs a command that may block, or blocks c. Its spread is SPREAD_WAIT, SPREAD_WAIT_MOVE,
 * SPREAD_JOB, or SPREAD_WAIT_READ with BLOCK. */
void block__place(struct worker *w, struct conn *c, struct request *rq);
/* True if c seems blocked only because other shards are trying its keys, or its answer is on its way. */
bool block_is_under_way(const struct conn *c);
/* Unblocks c with the reply `wire`, which may be empty. Returns false if c is not blocked, or if
 * its answer is already on the way. */
bool block_let_go(struct conn *c, struct bytes wire);
/* Passes on the baton that c's last blocking command has got, if it has one (shard/exec/serve.c). */
void block_pass_baton(struct conn *c);
/* Handles EOF from the client. Returns true if its command is a job or is still under way. The
 * connection is then closed if the command takes another second, or has to wait for an element. */
bool block_outlasts_eof(struct conn *c);
bool block_shown(const struct conn *c); /* True if CLIENT LIST shows c with the flag "b". */
/* True if c is blocked and no thread has begun to answer it. */
bool block_waits(const struct conn *c);
/* Returns the request that c is blocked in, or NULL. */
const struct request *block_request(const struct conn *c);
struct bytes block_kept(const struct conn *c); /* What that request has saved with exec_keep(). */

/* Processes the incoming messages about blocked commands. Call it in each batch, after other
 * workers' requests are taken in and before they run. If the sender of such a request saw a client
 * as blocked, that client is then registered before the request runs. */
void block_take(struct worker *w);
static inline bool block_noted(const struct worker *w)
{
    return unlikely(inbox_pending(&block_work(w)->notes));
}
void block__end_batches(struct worker *w);
/* Call this function after the last batch of a loop iteration. */
static inline void block_end_batches(struct worker *w)
{
    if (unlikely(block_work(w)->visits != 0) || block_noted(w)) block__end_batches(w);
}
static inline bool block_served(const struct worker *w)
{
    return unlikely(block_work(w)->served_head != NULL);
}
/* Sends the answers for other workers' clients. Call it at the end of the loop iteration, after
 * the WAL write. */
void block__publish(struct worker *w);
static inline bool block_has_kept(const struct worker *w)
{
    return unlikely(block_work(w)->kept != 0);
}
/* Serves the blocked moves between shards that this thread's commands have made ready. Call it
 * between two commands; other threads may work on w's shard meanwhile. */
COLD void block_serve_kept(struct worker *w);

#endif
