/* shard/snapshot/checkpoint.c: writes the keys that the snapshot walk visits to the checkpoint's
 * log.
 *
 * Memory: the walk pauses while more than AHEAD_BYTES have not reached the kernel. Keys that are
 * about to change are still saved. If that goes on for long, write commands wait for this log as
 * they do for the WAL (journal_behind).
 *
 * While the shard serves many requests, the task pauses after each slice (pace.h). */
#include "shard/snapshot/checkpoint.h"

#include "shard/journal/ship.h"

#define AHEAD_BYTES (4u << 20)
#define TICK_MS 1u
/* While the shard serves clients, each write has at least this size, because it wakes two threads. */
#define WRITE_BYTES_MIN (64u << 10)
#define SLICES_PER_MS 1u

static void save_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                        const struct bytes *args, uint32_t argc)
{
    (void)joined;
    journal_append(container_of(t, struct snap_checkpoint, walk.out)->log, head, args, argc);
}

/* ---- the task */

static void wait_for_disk(struct snap_checkpoint *c)
{
    if (!timer_armed(&c->tick)) reactor_arm(&c->shard->reactor, &c->tick, TICK_MS);
}

static void on_tick(struct timer *t)
{
    struct snap_checkpoint *c = container_of(t, struct snap_checkpoint, tick);
    task_wake(&c->shard->reactor.tasks, &c->task);
}

static void close_log(struct snap_checkpoint *c)
{
    enum rc rc = journal_checkpoint_close(c->cp, c->log, c->gives_up);
    if (rc == RC_AGAIN) {
        wait_for_disk(c);
        return;
    }
    c->log = NULL;
    if (c->shard->journal != NULL) journal_beside(c->shard->journal, NULL);
    c->over(c, c->walk.rc != RC_OK ? c->walk.rc : rc);
}

/* One slice can save megabytes, so none may run until the disk has caught up. */
static bool is_disk_behind(struct snap_checkpoint *c)
{
    return journal_lsn(c->log) - c->sent_lsn >= WRITE_BYTES_MIN &&
           journal_checkpoint_write(c->log, c->shard->reactor.wall_us) >=
               snap_effects_ahead_bytes(&c->walk, AHEAD_BYTES);
}

static bool run(struct task *t, uint32_t budget_us)
{
    struct snap_checkpoint *c = container_of(t, struct snap_checkpoint, task);
    c->gives_up = c->gives_up || c->walk.rc != RC_OK || journal_checkpoint_fault(c->log) != RC_OK ||
                  atomic_load_explicit(c->stops, memory_order_relaxed);
    if (c->walked) {
        close_log(c);
        return false;
    }
    if (!c->gives_up && is_disk_behind(c)) {
        wait_for_disk(c);
        return false;
    }
    if (c->gives_up) snap_effects_give_up(&c->walk);
    bool more = snap_effects_step(&c->walk, snap_pace_slice_us(&c->pace, budget_us));
    uint64_t lsn = journal_lsn(c->log), ahead = 0;
    uint64_t most = snap_effects_ahead_bytes(&c->walk, AHEAD_BYTES);
    struct snap_progress at = snap_progress_of(c->shard, lsn - c->first_lsn);
    uint32_t pause_ms = snap_pace_pause_ms(&c->pace, at);
    if (!c->has_time()) pause_ms = 0;
    if (!snap_pace_is_serving(&c->pace, at.now_ms) || lsn - c->sent_lsn >= WRITE_BYTES_MIN) {
        ahead = journal_checkpoint_write(c->log, c->shard->reactor.wall_us);
        /* While the disk is behind, each slice looks again. */
        if (ahead < most) c->sent_lsn = lsn;
    }
    c->walked = !more;
    if (!more || c->gives_up || (ahead < most && pause_ms == 0)) return true;
    if (ahead < most)
        reactor_arm(&c->shard->reactor, &c->tick, pause_ms);
    else
        wait_for_disk(c);
    return false;
}

/* ---- Starting a checkpoint. */

void snap_checkpoint_init(struct snap_checkpoint *c)
{
    c->walk =
        (struct snap_effects){.shard = c->shard, .out.record = save_record, .with_engines = true};
    c->task = (struct task){.run = run, .name = "checkpoint"};
    c->tick = (struct timer){.fire = on_tick};
}

void snap_checkpoint_begin(struct snap_checkpoint *c, struct journal_checkpoint *cp)
{
    struct shard *s = c->shard;
    assert(c->log == NULL);
    c->cp = cp;
    c->walked = c->gives_up = false;
    c->log = journal_checkpoint_log(cp, s->journal, s->io, s->reactor.timers);
    /* It replaces the frames of the WAL, so it must not look older. */
    journal_not_before(c->log, journal_newest_us(s->journal));
    journal_beside(s->journal, c->log);
    c->first_lsn = c->sent_lsn = journal_lsn(c->log);
    snap_pace_begin(&c->pace, SLICES_PER_MS, snap_progress_of(s, 0));
    snap_effects_begin(&c->walk);
    task_wake(&s->reactor.tasks, &c->task);
}
