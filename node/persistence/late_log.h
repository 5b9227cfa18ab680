/* node/persistence/late_log.h: `appendonly` switched while the node runs. On: the log begins in the moment of a checkpoint, with which it
 * counts. Off: with save points all keys are saved first; then the log ends, and what it held goes. On worker 0, but where it says
 * so. */
#ifndef MOON_NODE_PERSISTENCE_LATE_LOG_H
#define MOON_NODE_PERSISTENCE_LATE_LOG_H

#include <stdbool.h>

struct worker;
void late_log_open(
    void); /* now and then: on a thread, unless it is under way or has failed a moment ago */
bool late_log_ready(
    void); /* a checkpoint is to begin, or (again) to be made: the log does not count yet */
void late_log_begin(void);  /* ready, and all shards are paused */
void late_log_counts(void); /* any thread */

void late_log_end(struct worker *w); /* now and then while there is a log and should be none */
/* Each worker, for itself: goes on with the end of its log. */
void late_log_step(struct worker *w);

bool late_log_busy(
    const struct worker
        *w); /* something is under way that a stop waits for; each worker, for itself */

/* It was begun, but lacks the keys from before: its first checkpoint is not done. */
bool late_log_is_partial(void);

#endif
