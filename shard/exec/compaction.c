/* Memory compaction. A cycle first picks the slab runs to empty. A sweep then moves the records
 * out of them, which frees each run at once; a record contains its key, so its table entry can
 * be found. Next, a lap over all keys moves blobs and the nodes of collections. Finally the free
 * pages go back to the kernel. The cycle runs on the shard's thread in short slices, and rests
 * between them to stay within its share of the time.
 *
 * A cycle starts when too much of the node's resident memory is unused. Near maxmemory the
 * threshold is lower and the share is higher. If writes still outrun compaction, they pay for it
 * with longer slices.
 *
 * In a cache at its limit, cycles never end, and the lap is most of their cost. So while pages
 * have few holes, a cycle leaves the lap as soon as it finds little to move, and the next cycle goes
 * on from that place.
 *
 * Some waste is out of reach, such as that of search indexes. So after cycles that moved little,
 * the shard backs off exponentially until the waste grows. */
#include "shard/exec/compaction.h"

#include "shard/base/compact.h"
#include "shard/db/upkeep.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/shard.h"

#define MS_NS UINT64_C(1000000)
#define SLICE_NS 300000u
#define STEPS_AT_ONCE 8u /* Steps between two readings of the clock. */
#define LOOK_NS (20 * MS_NS)
/* When compaction is far behind, it interrupts the lap this often to plan again. */
#define LAP_TURN_NS (5 * MS_NS)
#define WAIT_MAX_MS 300000u
#define PAID_NS_PER_BYTE 16u
#define PAID_BYTES_MAX (UINT64_C(1) << 20)
#define POOR_NS_PER_BYTE 8u /* A lap that takes longer to move a byte is mostly searching. */
#define PROGRAM_BYTES (12u << 20)
#define LITTLE_BYTES (128u << 10)

struct compaction_settings compaction_settings;

enum phase { RESTS, PLANS, SWEEPS, MOVES, FINISHES, RELEASES };

struct compaction {
    struct shard *shard;
    struct task task;
    struct timer timer;
    enum phase phase;
    int64_t grown_bytes; /* db_grown_bytes() at the last slice. */
    bool has_rested, may_leave_lap;
    uint64_t lap_ns, lap_bytes; /* Time spent on the lap since the last sweep, and what it moved. */
    uint64_t plan_ns;           /* Time spent on planning in this cycle. */
    bool is_in_lap;             /* The last cycle left its lap unfinished. */
    struct db_lap lap;
    uint64_t look_ns, wait_ms, wait_until_ns, owed_ns;
    /* Bytes moved since the lap began, and the waste that remained after the last one. */
    uint64_t moved_bytes, waste_left;
    struct compaction_stats stats;
};

const struct compaction_stats *compaction_stats(const struct shard *s)
{
    return &s->compaction->stats;
}

/* ---- Deciding how much time compaction gets */

/* Returns the node's resident memory. The reading is cached and shared by all shards. */
static struct resident resident_now(uint64_t now_ns)
{
    static _Atomic uint64_t read_ns, bytes, wasted;
    if (read_ns + LOOK_NS / 2 <= now_ns) {
        read_ns = now_ns;
        struct resident r = mem_resident();
        bytes = r.bytes;
        wasted = r.wasted;
    }
    return (struct resident){bytes, wasted};
}

static uint32_t percent_between(double value, double low, double high)
{
    const struct compaction_settings *c = &compaction_settings;
    double part = value >= high ? 1 : (value - low) / (high - low);
    return c->cycle_max <= c->cycle_min
               ? c->cycle_min
               : c->cycle_min + (uint32_t)(part * (c->cycle_max - c->cycle_min));
}

/* True if writes have to pay for compaction. Each slice then grows with the bytes written since
 * the last one, and no rest follows it. */
static bool is_far_behind(const struct shard *s, struct resident r)
{
    uint64_t max = s->shared->maxmemory;
    return max > 0 && r.bytes > max + max / 16 && r.wasted > max / 16 && r.wasted > 4u << 20;
}

/* Returns the percentage of time that compaction should get, or 0. */
static uint32_t urgency(const struct shard *s, struct resident r)
{
    const struct compaction_settings *c = &compaction_settings;
    double max = (double)s->shared->maxmemory, wasted = (double)r.wasted;
    double waste_percent = 100 * wasted / ((double)r.bytes - wasted + 1);
    uint32_t percent = 0, near_limit = 0;
    if (!c->enabled) return 0;
    if (r.wasted >= c->ignore_bytes && waste_percent >= c->threshold_lower)
        percent = percent_between(waste_percent, c->threshold_lower, c->threshold_upper);
    if (max > 0 && (double)r.bytes > max && wasted > max / 33 && r.wasted > 1u << 20)
        near_limit = percent_between(wasted / max, 0.03, 0.06);
    return percent > near_limit ? percent : near_limit;
}

/* True if the node is at its limit, but little of the waste lies between blocks, where moving
 * them could help. The rest is free pages and the allocator's own memory. There must also be room
 * for the work budget and the program within 1.2 times maxmemory, which a small limit lacks. */
static bool has_few_holes(const struct shard *s, struct resident r)
{
    struct mem_stats m;
    uint64_t max = s->shared->maxmemory;
    if (r.bytes <= max || r.bytes + max / 16 + PROGRAM_BYTES > max + max / 5) return false;
    mem_stats_read(&m);
    return m.active_bytes < m.allocated_bytes + max / 20;
}

/* True if a multi-shard transaction has locked the key. */
static bool is_locked(void *shard, const struct record *r)
{
    const struct shard *s = shard;
    return !sched_is_empty(&s->sched) && sched_holds(&s->sched, hash_bytes(record_key(r)));
}

void compaction_poll(struct shard *s)
{
    struct compaction *c = s->compaction;
    uint64_t now_ns = s->reactor.mono_ns;
    if (now_ns < c->look_ns || c->phase != RESTS || !compaction_settings.enabled) return;
    c->look_ns = now_ns + LOOK_NS;
    struct resident r = resident_now(now_ns);
    uint32_t percent = urgency(s, r);
    if (r.wasted < c->waste_left) c->waste_left = r.wasted;
    bool has_grown = r.wasted > c->waste_left + c->waste_left / 8 + (1u << 20);
    if (percent == 0 || (now_ns < c->wait_until_ns && !has_grown)) return;
    if (is_far_behind(s, r)) mem_release_sooner();
    c->phase = PLANS;
    if (!c->is_in_lap) {
        c->lap = (struct db_lap){.is_held = is_locked, .ctx = s};
        c->moved_bytes = 0;
    }
    c->is_in_lap = true;
    c->may_leave_lap = has_few_holes(s, r);
    c->owed_ns = c->plan_ns = 0;
    c->has_rested = true;
    stat_set(&c->stats.percent, percent);
    task_wake(&s->reactor.tasks, &c->task);
}

/* ---- Running a compaction cycle */

static void move_block(void *compaction, void *block, size_t bytes)
{
    struct compaction *c = compaction;
    db_compact_block(c->shard->ks, &c->lap, block, bytes);
}

static void end_cycle(struct compaction *c)
{
    bool was_useful =
        c->is_in_lap || c->moved_bytes >= LITTLE_BYTES || compaction_settings.ignore_bytes == 1;
    c->wait_ms = was_useful ? 0 : c->wait_ms == 0 ? 100 : 2 * c->wait_ms;
    if (c->wait_ms > WAIT_MAX_MS) c->wait_ms = WAIT_MAX_MS;
    c->wait_until_ns = c->shard->reactor.mono_ns + c->wait_ms * MS_NS;
    c->look_ns = c->shard->reactor.mono_ns + LOOK_NS;
    c->waste_left = mem_resident().wasted;
    c->phase = RESTS;
    stat_bump(&c->stats.cycles, 1);
    stat_set(&c->stats.percent, 0);
}

static void step(struct compaction *c)
{
    switch (c->phase) {
    case PLANS:
        if (!slab_plan_step()) c->phase = SWEEPS;
        break;
    case SWEEPS:
        if (!slab_sweep_step(move_block, c)) c->phase = MOVES;
        c->lap_ns = c->lap_bytes = 0;
        break;
    case MOVES:
        if (compaction_settings.enabled && db_compact_step(c->shard->ks, &c->lap)) break;
        db_lap_free(&c->lap);
        c->is_in_lap = false;
        c->phase = FINISHES;
        break;
    case FINISHES:
        if (!slab_finish_step()) c->phase = RELEASES;
        break;
    case RELEASES:
        if (!slab_release_step()) end_cycle(c);
        break;
    case RESTS:
        break;
    }
}

/* The lap gets at least as much time as the plan took, so that it ends on a large shard too. */
static void note_lap_step(struct compaction *c, uint64_t ns, uint64_t bytes)
{
    c->lap_ns += ns;
    c->lap_bytes += bytes;
    if (c->phase == MOVES && c->may_leave_lap && c->lap_ns > SLICE_NS + c->plan_ns &&
        c->lap_ns > c->lap_bytes * POOR_NS_PER_BYTE)
        c->phase = FINISHES;
}

/* Runs one slice and returns its duration in nanoseconds. */
static uint64_t run_slice(struct compaction *c, uint64_t slice_ns)
{
    const struct clock *clock = c->shard->reactor.clock;
    struct slab *slab = slab_use(c->shard->slab);
    struct moved before = mem_moved;
    uint64_t start_ns = clock_mono_ns(clock), spent_ns = 0;
    while (c->phase != RESTS && spent_ns < slice_ns) {
        uint64_t bytes = mem_moved.bytes, before_ns = spent_ns;
        enum phase phase = c->phase;
        for (uint32_t i = c->phase == MOVES ? STEPS_AT_ONCE : 1;
             i > 0 && mem_moved.bytes - bytes < LITTLE_BYTES; i--)
            step(c);
        c->moved_bytes += mem_moved.bytes - bytes;
        spent_ns = clock_mono_ns(clock) - start_ns;
        if (phase == PLANS) c->plan_ns += spent_ns - before_ns;
        if (phase == MOVES) note_lap_step(c, spent_ns - before_ns, mem_moved.bytes - bytes);
    }
    (void)slab_use(slab);
    stat_bump(&c->stats.hits, mem_moved.blocks - before.blocks);
    stat_bump(&c->stats.misses, mem_moved.left_alone - before.left_alone);
    stat_bump(&c->stats.spent_us, spent_ns / 1000);
    return spent_ns;
}

/* The compaction task. The rest after a slice is capped, so a thread that was preempted during
 * the slice does not rest longer for it. */
static bool run(struct task *t, uint32_t budget_us)
{
    struct compaction *c = container_of(t, struct compaction, task);
    struct shard *s = c->shard;
    (void)budget_us;
    struct resident r = resident_now(s->reactor.mono_ns);
    uint64_t written = (uint64_t)(db_grown_bytes(s->ks) - c->grown_bytes);
    bool writes_pay = is_far_behind(s, r) && written > 0 && written < INT64_MAX;
    uint64_t paid_ns = !writes_pay || c->has_rested ? 0
                       : written < PAID_BYTES_MAX   ? written * PAID_NS_PER_BYTE
                                                    : PAID_BYTES_MAX * PAID_NS_PER_BYTE;
    uint64_t spent_ns = run_slice(c, SLICE_NS + paid_ns);
    c->grown_bytes = db_grown_bytes(s->ks);
    c->has_rested = false;
    if (c->phase == MOVES && c->lap_ns > LAP_TURN_NS && is_far_behind(s, r)) c->phase = PLANS;
    if (c->phase == RESTS || writes_pay) return c->phase != RESTS;
    uint32_t percent = urgency(s, r);
    if (percent > c->stats.percent) stat_set(&c->stats.percent, percent);
    c->owed_ns += (spent_ns < 2 * SLICE_NS ? spent_ns : 2 * SLICE_NS) * (100 - c->stats.percent) /
                  c->stats.percent;
    if (c->owed_ns < 2 * MS_NS) return true;
    reactor_arm(&s->reactor, &c->timer, c->owed_ns / MS_NS);
    c->owed_ns %= MS_NS;
    c->has_rested = true;
    return false;
}

static void on_rested(struct timer *t)
{
    struct compaction *c = container_of(t, struct compaction, timer);
    task_wake(&c->shard->reactor.tasks, &c->task);
}

void shard__compaction_init(struct shard *s)
{
    s->compaction = mem_alloc(MEM_EXEC, sizeof *s->compaction);
    *s->compaction = (struct compaction){.shard = s,
                                         .task = {.run = run, .name = "compaction"},
                                         .timer.fire = on_rested,
                                         .look_ns = UINT64_MAX};
}

void shard__compaction_start(struct shard *s)
{
    s->compaction->look_ns = 0;
}

void shard__compaction_fini(struct shard *s)
{
    timer_cancel(s->reactor.timers, &s->compaction->timer);
    db_lap_free(&s->compaction->lap);
    mem_free(MEM_EXEC, s->compaction, sizeof *s->compaction);
}
