/* shard/offload/stats.h: the settings and counters of disk offload. */
#ifndef MOON_OFFLOAD_STATS_H
#define MOON_OFFLOAD_STATS_H

#include <limits.h>
#include <stdbool.h>
#include <stdint.h>

/* One set for the process, changed between passes only. */
extern struct tier_settings {
    bool enabled; /* Values may go to disk. */
    bool in_use;  /* It was enabled at some time, so the shards have tiers. */
    char dir[PATH_MAX];
    uint32_t threshold; /* percent of maxmemory above which values are offloaded; 0: all, always */
    uint64_t min_value_bytes;
    uint64_t max_disk_bytes; /* of all shards; 0: no limit */
} tier_settings;

/* Of one shard; uint64_t only. Other threads read them with stat_get(). */
struct tier_stats {
    uint64_t cold_keys, live_bytes, file_bytes, direct_files;
    uint64_t spills, spilled_bytes, written_bytes, write_errors, compactions;
    uint64_t loads, blocking_loads, saved, reads, read_bytes;
};

#endif
