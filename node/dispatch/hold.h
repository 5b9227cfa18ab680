/* node/dispatch/hold.h: a worker takes the run tokens of the shards that a command needs, and works on them in place. */
#ifndef MOON_NODE_DISPATCH_HOLD_H
#define MOON_NODE_DISPATCH_HOLD_H

#include "node/worker.h"

enum hold_result {
    HOLD_TAKEN,
    HOLD_STOPS, /* the node stops */
    HOLD_BUSY,  /* a script takes long, and it may have one of the shards */
};
/* Call it between two commands. While w waits, other threads may work on its own shard. */
MUST_CHECK enum hold_result hold_begin(struct worker *w, uint64_t shards);
/* Shards that sleep may stay borrowed (borrow.h): outside of a batch the caller gives them back. */
void hold_end(struct worker *w);

/* In the middle of a script, which begins a hold if there is none. False: one of the shards is in use, and nothing has changed. */
MUST_CHECK bool hold_try_more(struct worker *w, uint64_t shards);
/* The same, but it waits. Only the thread with the right to roam may call it (script.c). */
void hold_more(struct worker *w, uint64_t shards);

/* Another thread waits for a token that w has. */
bool hold_is_contested(const struct worker *w);
/* One step of waiting between two commands: w lets others work on its shard, and runs the parts of transactions that they may
 * be waiting for. */
void hold_idle(struct worker *w, uint32_t *spins);

/* Every worker calls this between two commands. */
COLD void hold_yield(struct worker *w);
static inline bool hold_is_wanted(const struct worker *w)
{
    return unlikely(reactor_is_wanted(&w->shard.reactor));
}

#endif
