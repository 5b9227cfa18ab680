/* shard/exec/compaction.h: when and how fast a shard compacts its memory. Redis calls this active defragmentation. */
#ifndef MOON_EXEC_COMPACTION_H
#define MOON_EXEC_COMPACTION_H

#include <stdbool.h>
#include <stdint.h>

struct shard;

extern struct
    compaction_settings { /* activedefrag and active-defrag-*; changed between passes only */
    bool enabled;
    uint64_t ignore_bytes;
    uint32_t threshold_lower, threshold_upper, cycle_min, cycle_max; /* percent */
} compaction_settings;

struct compaction_stats { /* stat_get() from any thread */
    uint64_t percent;     /* of its time that the running cycle may take; 0: none runs */
    uint64_t hits, misses, cycles, spent_us;
};
const struct compaction_stats *compaction_stats(const struct shard *s);

/* Starts a cycle if one is due. On the thread that works on s: once a second, and in each pass of a node with maxmemory. */
void compaction_poll(struct shard *s);

#endif
