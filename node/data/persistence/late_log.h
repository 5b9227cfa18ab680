/* node/data/persistence/late_log.h: switches `appendonly` on or off in a running node. The functions
 * run on worker 0 unless a comment says otherwise.
 *
 * When it is switched on, the WAL starts together with a checkpoint, and becomes valid when that
 * commits. When it is switched off and save points are set, a dump is saved first; then the WAL
 * is closed and its files are deleted. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LATE_LOG_H
#define MOON_NODE_DATA_PERSISTENCE_LATE_LOG_H

#include <stdbool.h>

struct worker;
/* Opens the WAL directory on a background thread, unless that is in progress or failed recently.
 * It is called periodically. */
void late_log_open(void);
/* Returns true if the directory is open and the WAL still needs its first checkpoint. */
bool late_log_ready(void);
/* Starts the WAL on all shards. late_log_ready() must be true and all shards paused. */
void late_log_begin(void);
/* Marks the WAL valid after its first checkpoint. Any thread may call it. */
void late_log_counts(void);

/* Advances the steps of switching the WAL off, if `appendonly` is no. It is called periodically. */
void late_log_end(struct worker *w);
/* Continues closing this worker's WAL. Each worker calls it for itself. */
void late_log_step(struct worker *w);

/* Returns true while shutdown must wait for a switch in progress. Each worker calls it for
 * itself. */
bool late_log_busy(const struct worker *w);

/* Returns true if the WAL has started but lacks the older keys, because its first checkpoint is
 * not done. */
bool late_log_is_partial(void);

#endif
