/* node/data/persistence/checkpoint.h: takes a checkpoint of all shards, on request or when the WAL
 * has grown enough. A checkpoint replaces the WAL before it (shard/journal/checkpoint.h). Worker
 * 0 starts it, every shard writes its own keys, and a background thread commits it. */
#ifndef MOON_NODE_DATA_PERSISTENCE_CHECKPOINT_H
#define MOON_NODE_DATA_PERSISTENCE_CHECKPOINT_H

#include "node/core/worker.h"

struct checkpoint_opts {
    uint32_t percentage;  /* auto-aof-rewrite-percentage; 0 turns automatic checkpoints off. */
    uint64_t min_bytes;   /* auto-aof-rewrite-min-size. */
    uint32_t retention_s; /* log-retention: how long the WAL before a checkpoint is kept. */
};
extern struct checkpoint_opts checkpoint_opts;
/* Bytes logged by slot imports since the last checkpoint. They count toward the base size,
 * because a new checkpoint would only write them again. */
extern _Atomic uint64_t checkpoint_imported_bytes;

/* Requests a checkpoint, on worker 0. Returns NULL if one begins or, with *scheduled_out set,
 * will begin after the running snapshot. Otherwise returns an error reply. */
const char *checkpoint_ask(struct worker *w, bool *scheduled_out);

/* Resets the size statistics, at startup or when the WAL is switched off: the size of the loaded
 * checkpoint, and of the WAL after it. */
void checkpoint_found(uint64_t base_bytes, uint64_t bytes);

struct checkpoint_facts { /* Statistics for INFO. Any thread may read them. */
    bool runs, scheduled;
    int64_t last_ms, current_ms; /* Duration of the last and of the running checkpoint, or -1. */
    uint64_t count, failures;    /* Successful checkpoints, and consecutive failures. */
    uint64_t keys, keys_total;   /* Progress of the running checkpoint. */
    uint64_t base_bytes;         /* Size of the last checkpoint. */
    uint64_t bytes;              /* base_bytes plus everything logged since. */
};
void checkpoint_facts(struct checkpoint_facts *out);

#endif
