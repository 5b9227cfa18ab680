/* node/data/persistence/disk.c: the reserve of free disk space (see disk.h), and its fields of INFO. The
 * shards notice that the disk is low when they prepare a segment; worker 0 does the rest once a
 * second. */
#include "node/data/persistence/disk.h"

#include <stdlib.h>
#include <sys/statvfs.h>

#include "node/data/persistence/aside.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/saving.h"
#include "node/operator/admin/info.h"
#include "shard/base/log.h"

#define SEGMENT_BYTES_MIN (64u << 10)
/* What each shard adds to the disk reserve beyond the size of the data: WAL segments for deletions
 * and for the checkpoint. */
#define SPARE_BYTES (16 * SEGMENT_BYTES_MIN)
#define RESERVE_SHARE_MAX 3u /* The reserve is at most 1/RESERVE_SHARE_MAX of the disk. */
/* Writes are refused this many segments before the WAL reaches the reserve, because the reserve
 * grows with the data. */
#define SEGMENTS_AHEAD 4u
#define RETRY_MS 2000
#define LOOK_EVERY 5u /* The seconds between two counts of the safety copies (aside.h). */

struct space {
    uint64_t free, total, reserve;
};
static _Atomic uint64_t free_bytes, total_bytes, reserve_bytes;

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

static uint64_t wal_bytes(void)
{
    struct checkpoint_facts facts;
    checkpoint_facts(&facts);
    return facts.bytes;
}

/* Estimates the disk space that a checkpoint needs. A checkpoint is about as large as the data, and
 * it frees space only if the WAL is larger. */
static uint64_t checkpoint_bytes(void)
{
    return least(mem_live_bytes(MEM_DATA), wal_bytes());
}

/* Returns false if the file system does not state its size. */
static bool measure(struct space *out)
{
    struct statvfs disk;
    if (statvfs(node.dir, &disk) != 0 || disk.f_blocks == 0) return false;
    out->free = (uint64_t)disk.f_bavail * disk.f_frsize;
    out->total = (uint64_t)disk.f_blocks * disk.f_frsize;
    out->reserve = least(checkpoint_bytes() + (uint64_t)node.shards * SPARE_BYTES,
                         out->total / RESERVE_SHARE_MAX);
    return true;
}

static bool is_low(void)
{
    return (atomic_load(&node.role_limits) & ROLE_DISK_LOW) != 0;
}

/* Returns true if other files have used up the disk reserve. No checkpoint helps then, so the WAL
 * may use the remaining space. This state lasts until there is ample free space again. */
static bool is_reserve_lost(const struct space *s)
{
    static atomic_bool is_lost;
    if (s->free > s->reserve + s->total / 8)
        is_lost = false;
    else if (!is_low() && s->free < s->reserve && wal_bytes() < s->total / 3 * 2)
        is_lost = true;
    return is_lost;
}

/* Returns the size for a new WAL segment. Segments shrink as the disk fills, so that those prepared
 * ahead do not use up the reserve. */
uint32_t disk_fit_segment(uint32_t bytes, bool of_checkpoint)
{
    struct space s;
    if (!measure(&s)) return bytes;
    if (!of_checkpoint && is_reserve_lost(&s)) return bytes;
    uint64_t room = of_checkpoint ? s.free : s.free - least(s.free, s.reserve);
    while (bytes / 2 >= SEGMENT_BYTES_MIN && bytes > room / 4 / node.shards)
        bytes /= 2;
    if (of_checkpoint || (uint64_t)bytes * SEGMENTS_AHEAD <= room) return bytes;
    if ((atomic_fetch_or(&node.role_limits, ROLE_DISK_LOW) & ROLE_DISK_LOW) == 0)
        log_warning("disk",
                    "only %.1f{mb} MB of the disk are free, which are kept for a checkpoint: "
                    "writes that add data are refused",
                    (double)s.free / (1 << 20));
    return bytes;
}

/* Starts a checkpoint if that is likely to fit and to free space. */
static void make_room(struct worker *w, const struct space *s, int64_t now_ms)
{
    static int64_t tried_ms;
    struct checkpoint_facts facts;
    bool scheduled;
    checkpoint_facts(&facts);
    uint64_t data = mem_live_bytes(MEM_DATA), failures = least(facts.failures, 8);
    if (facts.runs || data > s->free || data + SEGMENT_BYTES_MIN > facts.bytes ||
        facts.bytes < facts.base_bytes + SEGMENT_BYTES_MIN / 4 * (data * 2 > facts.base_bytes) ||
        llabs(now_ms - tried_ms) < RETRY_MS << failures)
        return;
    tried_ms = now_ms;
    (void)checkpoint_ask(w, &scheduled);
}

static void cron(struct worker *w, int64_t now_ms)
{
    static uint32_t seconds;
    struct space s;
    if (w->index != 0 || node_loading() || node.stopping) return;
    if (seconds++ == 0 || (aside_facts().copies > 0 && seconds % LOOK_EVERY == 0)) aside_look();
    if (!measure(&s)) return;
    free_bytes = s.free;
    total_bytes = s.total;
    reserve_bytes = s.reserve;
    if (!is_low()) return;
    if (w->shard.journal != NULL &&
        s.free < s.reserve + s.reserve / 8 + SEGMENTS_AHEAD * SEGMENT_BYTES_MIN) {
        make_room(w, &s, now_ms);
        saving_await(); /* Writes are refused until a checkpoint ends. */
        return;
    }
    atomic_fetch_and(&node.role_limits, ~(uint32_t)ROLE_DISK_LOW);
    log_notice("disk", "%.1f{mb} MB of the disk are free again: writes are accepted",
               (double)s.free / (1 << 20));
}

static bool open_module(struct worker *w)
{
    struct statvfs disk;
    if (w->index != 0 || statvfs(node.dir, &disk) != 0) return true;
    free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize;
    total_bytes = (uint64_t)disk.f_blocks * disk.f_frsize;
    return true;
}

const struct worker_module disk_module = {.open = open_module, .cron = cron};

void disk_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "disk_free_bytes", free_bytes);
    info_u64(w, "disk_total_bytes", total_bytes);
    info_u64(w, "disk_reserve_bytes", reserve_bytes);
    info_i64(w, "disk_low", is_low());
    info_u64(w, "aside_copies", aside_facts().copies);
    info_str(w, "aside_last_status", aside_facts().fails ? "err" : "ok");
}
