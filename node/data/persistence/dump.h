/* node/data/persistence/dump.h: writes all keys as one RDB file (a "dump"), for SAVE, BGSAVE, save
 * points and full syncs. The file is `dbfilename` in the data directory. Worker 0 starts a dump,
 * the shards encode their keys while they keep serving, and a background thread writes the
 * result. */
#ifndef MOON_NODE_DATA_PERSISTENCE_DUMP_H
#define MOON_NODE_DATA_PERSISTENCE_DUMP_H

#include "node/core/worker.h"

/* The results of dump_begin(). Call the functions below on worker 0, unless a comment says
 * otherwise. */
enum dump_begin {
    DUMP_BEGINS,
    DUMP_RUNS,     /* A dump is already running. */
    DUMP_HINDERED, /* A checkpoint or another snapshot is running. */
};
enum dump_begin dump_begin(struct worker *w);
/* dump_wait() calls `dump_waiter` when the running or scheduled dump has finished. */
typedef void dump_callback(struct worker *w, void *ctx, bool ok);
void dump_wait(struct worker *w, dump_callback *dump_waiter, void *ctx);
/* Starts a dump as soon as no other snapshot is running. */
void dump_schedule(struct worker *w);
/* The result of dump_cancel(). DUMP_NONE means that there was nothing to cancel. */
enum dump_cancelled { DUMP_NONE, DUMP_CANCELLED, DUMP_UNSCHEDULED };
enum dump_cancelled dump_cancel(struct worker *w);

/* A sink receives the RDB bytes instead of the file. Its dump includes expired keys. */
struct snap_dump;
struct dump_sink {
    /* Called with all shards paused. It may add auxiliary fields to `about` and change each shard's
     * encoder. It returns whether the reader wants the search indexes' saved words, from which they
     * load. */
    bool (*begin)(struct buf *about, struct snap_dump *formats);
    /* Called on the dump's thread, and may block. Returning false cancels the dump. */
    bool (*write)(struct bytes b);
    void (*end)(bool whole); /* Called at the end, even if the dump could not begin. */
};
/* Starts a dump to `sink`. Returns false if another snapshot is running. */
MUST_CHECK bool dump_send(struct worker *w, const struct dump_sink *sink);

/* Returns true if a dump must be saved before shutdown. As in Redis, that is when save points
 * are set and the WAL is off. Any thread may call it. */
bool dump_is_due_at_stop(void);
/* Pauses writes, saves a final dump and shuts the node down. If the dump fails, the node keeps
 * running. dump_wait() may follow. */
void dump_last(struct worker *w);
/* Returns true while the final dump is in progress; snapshots for replicas must then stop. Any
 * thread may call it. */
bool dump_is_last(void);

struct dump_facts { /* Statistics for INFO. Any thread may read them. */
    bool runs, failed;
    int64_t saved_s;             /* Time of the last dump, or else of startup. */
    int64_t last_ms, current_ms; /* Duration of the last and of the running dump, or -1. */
    uint64_t changes;            /* Changes since saved_s. */
    uint64_t count;
    uint64_t keys, keys_total; /* Progress of the running dump. */
};
void dump_facts(struct dump_facts *out);

#endif
