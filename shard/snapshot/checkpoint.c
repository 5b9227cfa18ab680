/* shard/snapshot/checkpoint.c: writes the keys that the snapshot walk visits to the checkpoint's
 * log.
 *
 * Memory: the walk pauses while more than AHEAD_BYTES have not reached the kernel. Keys that are
 * about to change are still saved. If that goes on for long, write commands wait for this log as
 * they do for the WAL (journal_behind).
 *
 * Pacing: a slice delays the requests that arrive during it, and a thread that never sleeps
 * competes with the clients for a CPU. So while the shard serves many requests, the task runs one
 * slice per millisecond, or fewer if commands save many keys themselves. If the WAL grows too fast for that, it runs without pauses, which bounds
 * the disk space. */
#include "shard/snapshot/checkpoint.h"

#include "shard/journal/ship.h"

#define AHEAD_BYTES (4u << 20)
#define TICK_MS 1u
/* While the shard serves clients, each write has at least this size, because it wakes two threads. */
#define WRITE_BYTES_MIN (64u << 10)
#define WINDOW_MS 8u
#define PACE_BYTES_PER_MS (16u << 10) /* This is about what one slice saves. */
/* With fewer client commands than this in a pacing window, the checkpoint runs without pauses. */
#define WINDOW_COMMANDS_MIN 16u
/* To keep ahead of the WAL's growth, the checkpoint writes at least this many bytes for each byte
 * of the WAL. */
#define LEAD_MIN 4u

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
    c->over(c, rc);
}

static bool should_rest(struct snap_checkpoint *c)
{
    const struct shard *s = c->shard;
    uint64_t now_ms = reactor_mono_ms(&s->reactor);
    if (now_ms - c->window_ms >= WINDOW_MS) {
        c->is_serving = s->stats.commands - c->window_commands >= WINDOW_COMMANDS_MIN;
        c->window_ms = now_ms;
        c->window_commands = s->stats.commands;
    }
    return c->is_serving && journal_lsn(c->log) - c->first_lsn >=
                                LEAD_MIN * (shard_newest_lsn(s) - c->first_wal_lsn);
}

/* Commands save the keys that they are about to change. That progress lengthens the pause. */
static void rest(struct snap_checkpoint *c, uint64_t lsn)
{
    uint64_t ms = (lsn - c->rested_lsn + PACE_BYTES_PER_MS / 2) / PACE_BYTES_PER_MS;
    c->rested_lsn = lsn;
    reactor_arm(&c->shard->reactor, &c->tick,
                ms < TICK_MS     ? TICK_MS
                : ms > WINDOW_MS ? WINDOW_MS
                                 : ms);
}

/* One slice can save megabytes, so none may run until the disk has caught up. */
static bool is_disk_behind(struct snap_checkpoint *c)
{
    return journal_lsn(c->log) - c->sent_lsn >= WRITE_BYTES_MIN &&
           journal_checkpoint_write(c->log, c->shard->reactor.wall_us) >= AHEAD_BYTES;
}

static bool run(struct task *t, uint32_t budget_us)
{
    struct snap_checkpoint *c = container_of(t, struct snap_checkpoint, task);
    c->gives_up = c->gives_up || journal_checkpoint_fault(c->log) != RC_OK ||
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
    bool more = snap_effects_step(&c->walk, budget_us);
    uint64_t lsn = journal_lsn(c->log), ahead = 0;
    if (!c->is_serving || lsn - c->sent_lsn >= WRITE_BYTES_MIN) {
        ahead = journal_checkpoint_write(c->log, c->shard->reactor.wall_us);
        /* While the disk is behind, each slice looks again. */
        if (ahead < AHEAD_BYTES) c->sent_lsn = lsn;
    }
    c->walked = !more;
    if (!more || c->gives_up || (ahead < AHEAD_BYTES && !should_rest(c))) return true;
    if (ahead < AHEAD_BYTES)
        rest(c, lsn);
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
    c->first_lsn = c->rested_lsn = c->sent_lsn = journal_lsn(c->log);
    c->first_wal_lsn = shard_newest_lsn(s);
    snap_effects_begin(&c->walk);
    task_wake(&s->reactor.tasks, &c->task);
}
