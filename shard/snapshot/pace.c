#include "shard/snapshot/pace.h"

/* The shard counts as serving from the moment that it has run this many commands in one window. */
#define WINDOW_COMMANDS_MIN 16u
#define WINDOW_MS 8u
/* It does so for this long afterwards. Clients may be silent only because they wait for a CPU, and
 * a snapshot without pauses would keep them waiting. */
#define SERVES_MS 32u
#define SLICE_BYTES (16u << 10) /* This is about what one slice saves. */
#define PAUSE_MS_MAX 8u
/* To keep ahead of the WAL's growth, a snapshot saves at least this many bytes for each byte of the
 * WAL. */
#define LEAD_MIN 4u
#define FAR_BEHIND_BYTES (256u << 10) /* in bytes of the WAL */

void snap_pace_begin(struct snap_pace *p, uint32_t slices_per_ms, struct snap_progress at)
{
    *p = (struct snap_pace){.slices_per_ms = slices_per_ms,
                            .window_ms = at.now_ms,
                            .window_commands = at.commands,
                            .first_wal_bytes = at.wal_bytes};
}

static void count_commands(struct snap_pace *p, struct snap_progress at)
{
    bool many = at.commands >= p->window_commands + WINDOW_COMMANDS_MIN;
    if (many) p->serves_until_ms = at.now_ms + SERVES_MS;
    if (!many && at.now_ms - p->window_ms < WINDOW_MS) return;
    p->window_ms = at.now_ms;
    p->window_commands = at.commands;
}

uint32_t snap_pace_pause_ms(struct snap_pace *p, struct snap_progress at)
{
    count_commands(p, at);
    uint64_t wal_allowed = p->first_wal_bytes + at.saved_bytes / LEAD_MIN;
    p->is_far_behind = at.wal_bytes > wal_allowed + FAR_BEHIND_BYTES;
    if (!snap_pace_is_serving(p, at.now_ms) || at.wal_bytes > wal_allowed) return 0;
    /* Commands save the keys that they are about to change. That progress lengthens the pause. */
    uint64_t bytes = at.saved_bytes - p->rested_bytes;
    uint64_t bytes_per_ms = (uint64_t)p->slices_per_ms * SLICE_BYTES;
    if (++p->slices < p->slices_per_ms && bytes < bytes_per_ms) return 0;
    uint64_t ms = (bytes + bytes_per_ms / 2) / bytes_per_ms;
    p->slices = 0;
    p->rested_bytes = at.saved_bytes;
    return ms < 1 ? 1 : ms > PAUSE_MS_MAX ? PAUSE_MS_MAX : (uint32_t)ms;
}
