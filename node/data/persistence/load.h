/* node/data/persistence/load.h: loads the node's data at startup. The main thread validates the WAL,
 * and then each worker replays its slots. Meanwhile the node answers LOADING, except to commands
 * that need no data. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LOAD_H
#define MOON_NODE_DATA_PERSISTENCE_LOAD_H

#include <signal.h>

#include "node/core/worker.h"

/* ---- Helpers with which import/start.c adds load phases between NODE_OPENS and NODE_READIES. */

/* Makes all workers run a phase, and waits for them. Call it on the main thread. Returns false
 * if one failed or the node is shutting down. */
MUST_CHECK bool load_step(enum node_phase phase, const sigset_t *signals, const char *doing);
/* Waits for `phase` on a worker and runs `step`, unless the main thread skips that phase.
 * Returns false if the node is shutting down. */
MUST_CHECK bool load_take(struct worker *w, enum node_phase phase, bool (*step)(struct worker *w));
/* load_watch() is the main thread's progress callback while it reads files. It checks for
 * signals and logs the progress, and returns false if the node is shutting down. */
struct load_watch {
    const sigset_t *signals;
    uint64_t reported_ns;
};
bool load_watch(void *ctx, uint64_t done, uint64_t total);
/* Logs how many keys were loaded from `bytes` bytes of node.load.source. Call it on the main
 * thread. */
void load_report(uint64_t bytes);
/* Waits for key-load-delay per key, as Redis does. Tests use it to slow a load down. */
void load_pause(struct worker *w, uint64_t keys);

/* Returns true if the configuration asks for the WAL. It can be false with the WAL on, because
 * `appendonly no` in a file is overridden when save points are set. */
bool log_is_wanted(void);
/* Returns false, after logging why, if the key of the WAL or the dump is missing. It only reads. */
MUST_CHECK bool load_check_keys(struct io *io);

/* Returns the load's progress in bytes, for INFO. Validation counts as the first half and replay
 * as the second. */
void load_progress(uint64_t *done_out, uint64_t *total_out);
/* If not 0, startup discards everything logged after this time. moonctl sets it for the
 * temporary node of a restore. */
extern int64_t load_until_us;

#endif
