/* node/persistence/dump.h: all keys as one file of Redis's format, `dbfilename` in the data directory: BGSAVE, SAVE, save points. The
 * shards go on meanwhile. */
#ifndef MOON_NODE_PERSISTENCE_DUMP_H
#define MOON_NODE_PERSISTENCE_DUMP_H

#include "node/worker.h"

/* All of it on worker 0. */
enum dump_begin {
    DUMP_BEGINS,
    DUMP_RUNS,     /* one does already */
    DUMP_HINDERED, /* a checkpoint does */
};
enum dump_begin dump_begin(struct worker *w);
/* `told` is called when the one that runs is over. */
typedef void dump_told(struct worker *w, void *ctx, bool ok);
void dump_wait(struct worker *w, dump_told *told, void *ctx);
/* Once nothing else is saved. */
void dump_schedule(struct worker *w);
/* False: none ran and none was scheduled. */
enum dump_cancelled { DUMP_NONE, DUMP_CANCELLED, DUMP_UNSCHEDULED };
enum dump_cancelled dump_cancel(struct worker *w);

/* The same bytes for somebody else than the file. Keys past their time are among them. */
struct snap_dump;
struct dump_sink {
    /* All shards are paused: it may add fields about the file, and change the format of each shard. */
    void (*begin)(struct buf *about, struct snap_dump *formats);
    /* On a thread of their own, which may wait. False: no more is wanted. */
    bool (*write)(struct bytes b);
    void (*end)(bool whole); /* also if it could not begin */
};
MUST_CHECK bool dump_send(struct worker *w, const struct dump_sink *sink); /* false: hindered */

/* Without a log, and with save points, all keys are saved before the node stops, as redis-server does. Any thread. */
bool dump_is_due_at_stop(void);
/* Saves them, then the node stops; it goes on if that fails. On worker 0, where dump_wait() may follow. Writes are held meanwhile. */
void dump_last(struct worker *w);
/* That is under way: snapshots for replicas have to give way. Any thread. */
bool dump_is_last(void);

struct dump_facts { /* any thread */
    bool runs, failed;
    int64_t saved_s;             /* when the last one was made, or the node started */
    int64_t last_ms, current_ms; /* how long; -1: none */
    uint64_t changes;            /* since then */
    uint64_t count;
    uint64_t keys, keys_total; /* of the one that runs */
};
void dump_facts(struct dump_facts *out);

#endif
