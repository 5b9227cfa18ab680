/* node/persistence/saving.h: what is saved of the whole node as it was at one moment, one at a time: a checkpoint of the log
 * (checkpoint.c) or a dump (dump.c). Worker 0 leads. */
#ifndef MOON_NODE_PERSISTENCE_SAVING_H
#define MOON_NODE_PERSISTENCE_SAVING_H

#include "node/worker.h"

struct saving {
    /* All shards are paused, and no transaction is under way on any: begins on each, and returns. Then it lasts until
     * saving_over(). */
    enum rc (*begin)(struct worker *w);
    void (*failed)(enum rc rc); /* it did not begin; RC_CLOSED: the node stops */
};
/* On worker 0. False: there is one already. */
MUST_CHECK bool saving_begin(struct worker *w, const struct saving *s);
void saving_over(void); /* any thread */
/* The one that runs or is about to; NULL: none. Any thread. */
const struct saving *saving_now(void);

/* How long the current one takes, or -1. The last of a kind is its own business. */
int64_t saving_ms(const struct saving *s);
static inline int64_t saving_seconds_of(int64_t ms)
{
    return ms < 0 ? ms : ms / 1000;
}

#endif
