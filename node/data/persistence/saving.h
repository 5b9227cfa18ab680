/* node/data/persistence/saving.h: lets only one node-wide snapshot (a "saving") run at a time: a
 * checkpoint, a dump, or a copy for a replica or a slot migration. Worker 0 starts it with all
 * shards paused, so that all shards capture the same moment. */
#ifndef MOON_NODE_DATA_PERSISTENCE_SAVING_H
#define MOON_NODE_DATA_PERSISTENCE_SAVING_H

#include "node/core/worker.h"

struct saving {
    /* Starts the snapshot on every shard and returns. It is called with all shards paused and no
     * transaction in flight. The snapshot then lasts until saving_over(). */
    enum rc (*begin)(struct worker *w);
    /* Called if the snapshot could not begin; RC_CLOSED means shutdown. It must call
     * saving_over(). */
    void (*failed)(enum rc rc);
};
/* Requests a snapshot, on worker 0. Returns false if another one is running. */
MUST_CHECK bool saving_begin(struct worker *w, const struct saving *s);
/* Notes that someone waits for the end of the current snapshot, as a refused saving_begin() does. A
 * dump or a checkpoint then stops pausing for clients. Any thread may ask saving_is_awaited(). */
void saving_await(void);
bool saving_is_awaited(void);
void saving_over(void); /* Ends the current snapshot. Any thread may call it. */
/* Returns the snapshot that is running or about to begin, or NULL. Any thread may call it. */
const struct saving *saving_now(void);

/* Returns how long `s` has been running, or -1 if it is not running. */
int64_t saving_ms(const struct saving *s);
static inline int64_t saving_seconds_of(int64_t ms)
{
    return ms < 0 ? ms : ms / 1000;
}

#endif
