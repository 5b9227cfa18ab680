/* shard/offload/stats.h: the settings and counters of disk offload. */
#ifndef MOON_OFFLOAD_STATS_H
#define MOON_OFFLOAD_STATS_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

/* The process-wide offload settings. They change only between event-loop iterations. */
extern struct tier_settings {
    bool enabled; /* Values may be offloaded to disk. */
    /* Offloading was enabled at some time, so the shards have offload state (struct tier). */
    bool in_use;
    char dir[PATH_MAX];
    /* The percentage of maxmemory above which values are offloaded. With 0, all values are always
     * offloaded. */
    uint32_t threshold;
    uint64_t min_value_bytes;
    uint64_t max_disk_bytes; /* The disk space limit for all shards together, or 0 for none. */
} tier_settings;

/* One shard's statistics, all uint64_t. Other threads read them with stat_get(). */
struct tier_stats {
    uint64_t cold_keys, live_bytes, file_bytes, direct_files;
    uint64_t spills, spilled_bytes, written_bytes, write_errors, compactions;
    uint64_t loads, blocking_loads, saved, reads, read_bytes;
};

#endif
