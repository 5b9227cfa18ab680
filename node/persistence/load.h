/* node/persistence/load.h: from the start of the workers to the first command: the logs are checked, then replayed, while
 * the node already answers LOADING and the commands that look at no key. */
#ifndef MOON_NODE_PERSISTENCE_LOAD_H
#define MOON_NODE_PERSISTENCE_LOAD_H

#include <signal.h>

#include "node/worker.h"

/* ---- steps of others, between OPENS and SERVES (import/start.c) */

/* Main: all workers take it. False: a stop, or one failed. */
MUST_CHECK bool load_step(enum node_phase phase, const sigset_t *signals, const char *doing);
/* A worker: waits for it and takes it, if main asks for it. False: the node stops. */
MUST_CHECK bool load_take(struct worker *w, enum node_phase phase, bool (*step)(struct worker *w));
/* Main, in the midst of work on files: looks for signals, tells how far it is. False: stop. */
struct load_watch {
    const sigset_t *signals;
    uint64_t told_ns;
};
bool load_watch(void *ctx, uint64_t done, uint64_t total);
/* Main: so many keys are there now, from so many bytes of node.load.source. */
void load_tell(uint64_t bytes);
/* key-load-delay, as in Redis, for so many keys: for tests of what is slow elsewhere. */
void load_pause(struct worker *w, uint64_t keys);

/* Was the log asked for, or left on? `appendonly no` is not always followed. */
bool log_is_wanted(void);

/* Bytes of log that were looked at, and in all, for INFO: a checked byte is half of one. */
void load_progress(uint64_t *done_out, uint64_t *total_out);
/* Not 0: what was logged later is discarded at the start. moonctl sets it for the scratch node of a restore. */
extern int64_t load_until_us;

#endif
