/* node/persistence/checkpoint.h: checkpoints of all shards, which end the log before them (journal/checkpoint.h): asked for, or when the
 * log has grown enough. */
#ifndef MOON_NODE_PERSISTENCE_CHECKPOINT_H
#define MOON_NODE_PERSISTENCE_CHECKPOINT_H

#include "node/worker.h"

struct checkpoint_opts {
    uint32_t percentage;  /* auto-aof-rewrite-percentage; 0: only when asked */
    uint64_t min_bytes;   /* auto-aof-rewrite-min-size */
    uint32_t retention_s; /* log-retention: how long the log before a checkpoint stays */
};
extern struct checkpoint_opts checkpoint_opts;
/* Logged by slot migrations since the last checkpoint. A new one would only write them again, so they count as part of it. */
extern _Atomic uint64_t checkpoint_imported_bytes;

/* On worker 0. NULL: one begins, or (*scheduled_out) will when a dump is done; else why not, as an error. */
const char *checkpoint_ask(struct worker *w, bool *scheduled_out);

/* Before any, at the start or when a log has ended: bytes of the one that was loaded, and of the log behind it. */
void checkpoint_found(uint64_t base_bytes, uint64_t bytes);

struct checkpoint_facts { /* for INFO; any thread */
    bool runs, scheduled;
    int64_t last_ms, current_ms; /* how long it took, or takes; -1: none */
    uint64_t count, failures;    /* that ended well; in a row that did not */
    uint64_t keys, keys_total;   /* of the one that runs */
    uint64_t base_bytes;         /* of the last checkpoint */
    uint64_t bytes;              /* and of all that was logged since */
};
void checkpoint_facts(struct checkpoint_facts *out);

#endif
