/* shard/snapshot/pace.h: decides when a checkpoint or a dump pauses for the clients. It runs on the
 * thread that works on the shard.
 *
 * A thread that never sleeps competes for its CPU with the threads that write the file, and with
 * clients on the same machine. The kernel then runs each for milliseconds at a time. So while the
 * shard serves many requests, a snapshot runs a few slices in each millisecond, or fewer if
 * commands save many keys themselves. If the WAL grows too fast for that, it runs without pauses,
 * which bounds the disk space. */
#ifndef MOON_SNAPSHOT_PACE_H
#define MOON_SNAPSHOT_PACE_H

#include <stdbool.h>
#include <stdint.h>

/* The state of the shard and its snapshot at one moment. */
struct snap_progress {
    uint64_t now_ms, commands, wal_bytes;
    uint64_t saved_bytes; /* since the snapshot began */
};
struct snap_pace {
    uint32_t slices_per_ms, slices;
    /* The shard's commands are counted in windows of time. */
    uint64_t window_ms, window_commands;
    uint64_t serves_until_ms;
    uint64_t first_wal_bytes;
    bool is_far_behind;
    uint64_t rested_bytes; /* saved_bytes at the last pause */
};
void snap_pace_begin(struct snap_pace *p, uint32_t slices_per_ms, struct snap_progress at);
/* Call it after each slice. Returns the milliseconds to pause, or 0. */
uint32_t snap_pace_pause_ms(struct snap_pace *p, struct snap_progress at);
/* Returns the length of the next slice. Deep pipelines make a shard's iterations long, and one
 * usual slice in each would not keep up with the WAL. */
static inline uint32_t snap_pace_slice_us(const struct snap_pace *p, uint32_t usual_us)
{
    return p->is_far_behind ? 4 * usual_us : usual_us;
}
static inline bool snap_pace_is_serving(const struct snap_pace *p, uint64_t now_ms)
{
    return now_ms < p->serves_until_ms;
}

#endif
