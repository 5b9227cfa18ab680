/* shard/journal/journal.c: the life cycle of one log, on its shard's thread: opening, the end of
 * each event-loop iteration, the once-a-second timer, and closing. */
#include "shard/journal/journal.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/steady.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/scrub.h"
#include "shard/journal/writer_priv.h"

#define TICK_MS 1000u

/* ---- The timer fires on whole seconds of the clock, so that all logs of a node sync together. */

static void arm_tick(struct journal *j)
{
    uint64_t now_ms = clock_mono_ns(j->clock) / 1000000;
    timer_arm(j->timers, &j->tick, (now_ms / TICK_MS + 1) * TICK_MS);
}

static void on_tick(struct timer *t)
{
    struct journal *j = container_of(t, struct journal, tick);
    if (j->failed) return;
    arm_tick(j);
    journal__write_again(j);
    journal__prepare_again(j);
    if (j->fsync != JOURNAL_EVERYSEC || j->written == j->synced_bytes) return;
    if (j->syncing) j->delayed_syncs++;
    journal__sync(j, j->written);
}

/* ---- Opening a log. */

static void free_segments(struct journal__segment *s)
{
    while (s != NULL) {
        struct journal__segment *next = s->next;
        mem_free(MEM_JOURNAL, s, sizeof *s);
        s = next;
    }
}

void journal__abandon(struct journal *j)
{
    if (timer_armed(&j->tick)) timer_cancel(j->timers, &j->tick);
    free_segments(j->current);
    free_segments(j->ready);
    free_segments(j->retired);
    free_segments(j->making);
    free_segments(j->leaving);
    journal__chunks_free(j);
    buf_free(&j->files);
    cipher_free(j->cipher);
    mem_free_aligned(MEM_JOURNAL, j->head_block, BLOCK_BYTES, BLOCK_BYTES);
    mem_free_aligned(MEM_JOURNAL, j->image, BLOCK_BYTES, WRITE_BLOCKS_MAX * BLOCK_BYTES);
    mem_free(MEM_JOURNAL, j, sizeof *j);
}

static void close_fd(struct journal *j, int fd)
{
    if (fd >= 0) (void)j->io->ops->file_close(j->io, fd);
}

struct journal *journal__new(struct journal_set *set, const struct journal__generation *g,
                             uint32_t log, struct io *io, struct timer_wheel *timers,
                             const struct journal_events *events)
{
    assert(log < g->logs);
    struct journal *j = mem_zalloc(MEM_JOURNAL, sizeof *j);
    j->set = set;
    j->io = io;
    j->timers = timers;
    j->clock = set->opts.clock;
    j->events = *events;
    j->tick.fire = on_tick;
    j->fsync = set->opts.fsync;
    j->generation = g->number;
    j->epoch = g->epoch;
    j->log = (uint16_t)log;
    j->logs = g->logs;
    j->seed = journal_seed(set->manifest.cluster_id, set->manifest.node_id, g->number, j->log);
    j->hlc_us = set->hlc_us;
    steady_reach(set->hlc_us);
    j->dir_fd = -1;
    j->retired_tail = &j->retired;
    j->ready_tail = &j->ready;
    j->head_block = mem_alloc_aligned(MEM_JOURNAL, BLOCK_BYTES, BLOCK_BYTES);
    if (g->encrypted) j->cipher = cipher_new(j->cipher_head);
    journal__chunks_init(j, g->log[log].frames_end, g->log[log].frames_crc);
    j->run_lsn = j->cut_lsn = g->log[log].frames_end;
    buf_init(&j->files, MEM_JOURNAL);
    return j;
}

static void note_end(const struct journal *j, bool begins_file)
{
    journal__note_end(j->set, j->io, (struct journal__name){j->generation, j->log, j->synced},
                      begins_file);
}

enum rc journal_open(struct journal_set *set, uint32_t log, struct io *io,
                     struct timer_wheel *timers, const struct journal_events *events,
                     struct journal **out)
{
    assert(set->started);
    assert(log < set->opts.logs);
    const struct journal__generation *g = &set->manifest.generations[set->manifest.count - 1];
    struct journal *j = journal__new(set, g, log, io, timers, events);
    j->dir_fd = io->ops->file_open(io, set->dir, O_RDONLY | O_DIRECTORY, 0);
    if (j->dir_fd < 0) {
        enum rc rc = rc_from_errno(j->dir_fd);
        journal__abandon(j);
        return rc;
    }
    /* Prepare the first segment in the usual way and wait for it. If the disk is full, the log
     * opens anyway so that data can be read; it refuses writes and retries each second. */
    journal__prepare(j);
    while (j->ready == NULL && !j->refusing)
        (void)io_turn(io, -1);
    if (j->failed) {
        enum rc rc = j->refuse_rc;
        journal__discard(j);
        return rc;
    }
    if (j->ready != NULL) note_end(j, true);
    arm_tick(j);
    *out = j;
    return RC_OK;
}

int journal_dir_open(const struct journal_set *set)
{
    return set->io->ops->file_open(set->io, set->dir, O_RDONLY | O_DIRECTORY, 0);
}

struct journal *journal_open_beside(struct journal_set *set, uint32_t log, struct io *io,
                                    struct timer_wheel *timers, const struct journal_events *events,
                                    int dir_fd)
{
    const struct journal__generation *g = &set->manifest.generations[set->manifest.count - 1];
    struct journal *j = journal__new(set, g, log, io, timers, events);
    j->dir_fd = dir_fd;
    journal__prepare(j);
    arm_tick(j);
    return j;
}

/* ---- The end of an event-loop iteration */

void journal_end_iteration(struct journal *j, int64_t wall_us)
{
    assert(!j->in_group);
    if (journal__lsn(j) != j->sealed) {
        journal__seal(j, steady_stamp(wall_us));
        journal__flush(j);
    }
    journal__chunks_trim(j);
}

uint64_t journal_durable_lsn(const struct journal *j)
{
    return j->synced;
}

uint64_t journal_safe_lsn(const struct journal *j)
{
    assert_slow(j->synced <= j->synced_bytes && j->synced_bytes <= j->written);
    return j->fsync == JOURNAL_ALWAYS ? j->synced : j->written_frames;
}

void journal_sync_now(struct journal *j)
{
    journal__sync(j, j->written);
}

uint64_t journal_generation(const struct journal *j)
{
    return j->generation;
}

void journal_set_fsync(struct journal *j, enum journal_fsync fsync)
{
    if (j->fsync != JOURNAL_ALWAYS) j->reported_lsn = journal__lsn(j);
    j->fsync = fsync;
    if (fsync != JOURNAL_NO) journal__sync(j, j->written);
    journal__flush(j);
}

bool journal_makes_wait(const struct journal *j)
{
    if (j->fsync == JOURNAL_ALWAYS) return true;
    return !j->failed && (j->written != j->sealed || j->ready == NULL || journal__overflows(j));
}

bool journal_is_stuck(const struct journal *j)
{
    if (j->failed) return j->fsync == JOURNAL_ALWAYS;
    return j->refusing && (j->write_stalled || j->sealed > journal__prepared_end(j));
}

enum journal_fsync journal_policy(const struct journal *j)
{
    return j->fsync;
}

void journal_stats_read(const struct journal *j, struct journal_stats *out)
{
    *out = (struct journal_stats){
        .lsn = journal__lsn(j),
        .durable_lsn = j->synced,
        .generation = j->generation,
        .frames = j->frames,
        .records = j->records,
        .bytes = j->bytes,
        .syncs = j->syncs,
        .segments = j->segments,
        .last_sync_us = j->last_sync_us,
        .delayed_syncs = j->delayed_syncs,
        .gathered_bytes = journal__lsn(j) - j->written,
        .direct = j->current != NULL && j->current->direct,
        .refusing = j->refusing,
        .refuse_rc = j->refuse_rc,
    };
}

/* ---- Closing a log. */

bool journal__is_busy(const struct journal *j)
{
    return j->writing || j->syncing || j->step_busy || j->leaving != NULL;
}

/* Blocks until everything is on disk or the disk refuses the data. */
static void drain(struct journal *j)
{
    while (true) {
        journal__prepare(j);
        journal__flush(j);
        if (!j->failed && !j->syncing) journal__sync(j, j->written);
        if (!journal__is_busy(j)) return;
        (void)io_turn(j->io, -1);
    }
}

static void wait_idle(struct journal *j)
{
    while (journal__is_busy(j))
        (void)io_turn(j->io, -1);
}

static void unlink_segment(struct journal *j, const struct journal__segment *s)
{
    char path[JOURNAL_PATH_MAX];
    struct journal__name name = {.generation = j->generation, .log = j->log, .lsn = s->lsn};
    journal__file_path(path, j->set->dir, name);
    /* If the file remains, the next startup treats this shutdown as unclean. */
    (void)j->io->ops->file_unlink(j->io, path);
}

bool journal_begin_new_files(struct journal *j)
{
    assert(j->sealed == journal__lsn(j));
    bool fits = j->sealed <= (j->current != NULL ? j->current->end : j->written);
    if (j->sealed == j->run_lsn) return true; /* Its files are still unused. */
    if (j->making != NULL || j->refusing || !fits) return false;
    while (j->ready != NULL) {
        struct journal__segment *s = j->ready;
        j->ready = s->next;
        unlink_segment(j, s);
        journal__segment_close(j, s);
    }
    j->ready_tail = &j->ready;
    j->ready_count = 0;
    if (j->current != NULL) j->current->end = j->sealed;
    if (j->current != NULL && j->written == j->sealed) journal__retire(j);
    journal__prepare(j);
    if (j->events.on_overflow != NULL) j->events.on_overflow(j->events.ctx);
    return true;
}

/* Truncates the current segment to its contents and deletes the segments prepared ahead. */
static void tidy(struct journal *j)
{
    assert(j->synced == journal__lsn(j) && !journal__is_busy(j));
    note_end(j, false);
    if (j->current != NULL) {
        uint64_t used = journal_file_offset(j->written - j->current->lsn);
        uint64_t want = (used + BLOCK_BYTES - 1) / BLOCK_BYTES * BLOCK_BYTES;
        (void)j->io->ops->file_truncate(j->io, j->current->fd, want);
    }
    for (const struct journal__segment *s = j->ready; s != NULL; s = s->next)
        if (s->lsn != j->run_lsn) unlink_segment(j, s); /* ENDS may still name that one. */
    if (j->making != NULL) unlink_segment(j, j->making);
    if (j->io->ops->file_sync(j->io, j->dir_fd) < 0)
        log_warning("journal", "log %u{wal}: cannot sync the directory", j->log);
}

void journal__discard(struct journal *j)
{
    j->closing = true;
    wait_idle(j);
    for (const struct journal__segment *s = j->ready; s != NULL; s = s->next)
        close_fd(j, s->fd);
    for (const struct journal__segment *s = j->retired; s != NULL; s = s->next)
        close_fd(j, s->fd);
    if (j->current != NULL) close_fd(j, j->current->fd);
    if (j->making != NULL) close_fd(j, j->making->fd);
    close_fd(j, j->dir_fd);
    journal__abandon(j);
}

void journal_close(struct journal *j, bool clean)
{
    assert(!j->in_group);
    j->closing = true;
    if (journal__lsn(j) != j->sealed) journal__seal(j, j->hlc_us);
    drain(j);
    bool whole = j->synced == journal__lsn(j);
    if (clean && whole) {
        journal__append_closed(j);
        journal__seal(j, j->hlc_us);
        drain(j);
        whole = j->synced == journal__lsn(j);
    }
    if (whole)
        tidy(j);
    else
        log_warning("journal",
                    "log %u{wal}: %" PRIu64 "{bytes} bytes could not be written before the stop",
                    j->log, journal__lsn(j) - j->synced);
    journal__discard(j);
}
