/* node/requests/dispatch/hold.h: a hold locks whole shards. A worker takes the run tokens of the shards
 * that a command needs, waiting for them if necessary, and runs the command on their data
 * itself. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_HOLD_H
#define MOON_NODE_REQUESTS_DISPATCH_HOLD_H

#include "node/core/worker.h"

enum hold_result {
    HOLD_TAKEN,
    HOLD_STOPS, /* The node is shutting down. */
    HOLD_BUSY,  /* A long-running script may be holding one of the shards, or the wait timed out. */
    HOLD_POSTPONED,
};
/* Takes the shards. Call it between two commands. While w waits, other threads may work on its
 * own shard. */
MUST_CHECK enum hold_result hold_begin(struct worker *w, uint64_t shards);
/* Like hold_begin(), but gives up after about as long as a message to a busy shard would take. */
MUST_CHECK enum hold_result hold_begin_soon(struct worker *w, uint64_t shards);
/* Like hold_begin(), for the current request of c. If a shard is in a long command, the request is
 * postponed, so that w goes on serving its other clients. */
MUST_CHECK enum hold_result hold_begin_for(struct conn *c, uint64_t shards);
/* Ends the hold. The shards stay borrowed (borrow.h), so that the following requests need not take
 * them again. */
void hold_end(struct worker *w);

/* Takes more shards in the middle of a script, beginning a hold if there is none. Returns false,
 * with nothing changed, if one of them is in use. */
MUST_CHECK bool hold_try_more(struct worker *w, uint64_t shards);
/* Like hold_try_more(), but waits for the shards. Only one thread of the node may do so at a
 * time: the one with the "right to roam" (script.c). */
void hold_more(struct worker *w, uint64_t shards);

/* True if another thread waits for a token that w has. */
bool hold_is_contested(const struct worker *w);
/* Does one step of a wait between two commands. w lets other threads work on its shard. */
void hold_idle(struct worker *w, uint32_t *spins);

/* Lends w's shard to the threads that want it. Every worker calls it between two commands if
 * hold_is_wanted(). */
COLD void hold_yield(struct worker *w);
static inline bool hold_is_wanted(const struct worker *w)
{
    return unlikely(reactor_is_wanted(&w->shard.reactor));
}

/* Queues c until the thread of another shard begins its next loop iteration. */
void hold_await_iteration(struct conn *c, uint32_t shard);
/* True while w waits to be notified that this shard's long command has ended. */
static inline bool hold_is_stalled(const struct worker *w, uint32_t shard)
{
    return atomic_load(&node.workers[shard]->hold.callers) >> w->index & 1;
}

#endif
