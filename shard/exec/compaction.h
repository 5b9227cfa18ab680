/* shard/exec/compaction.h: when and how fast a shard compacts its memory. Redis calls this
 * active defragmentation. It runs as a background task of the shard. */
#ifndef MOON_EXEC_COMPACTION_H
#define MOON_EXEC_COMPACTION_H

#include <stdbool.h>
#include <stdint.h>

struct candidate;
struct shard;

/* The settings activedefrag and active-defrag-*. They change only while the workers are paused. */
extern struct compaction_settings {
    bool enabled;
    uint64_t ignore_bytes;
    uint32_t threshold_lower, threshold_upper, cycle_min, cycle_max; /* All in percent. */
} compaction_settings;

struct compaction_stats { /* Any thread may read these with stat_get(). */
    /* Share of the thread's time that the current cycle may use; 0 if none runs. */
    uint64_t percent;
    uint64_t hits, misses, cycles;
    uint64_t spent_ns, slice_ns_max; /* CPU time */
};
const struct compaction_stats *compaction_stats(const struct shard *s);

/* Starts a cycle if one is due. The thread that holds the shard calls it once a second, and in
 * every loop iteration if maxmemory is set. */
void compaction_poll(struct shard *s);
/* For a shard that is still loading. Near the limit of the process, it runs a slice of a cycle. While
 * it returns true, the load must wait and call it again. */
bool compaction_catch_up(struct shard *s);
/* Moves the given keys off sparsely used pages, outside of any compaction cycle. Keys that were
 * deleted meanwhile are skipped. */
void compaction_move(struct shard *s, const struct candidate *keys, uint32_t count);

#endif
