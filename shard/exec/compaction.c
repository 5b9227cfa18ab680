/* Memory compaction. A cycle has five phases. It picks the slab runs (ranges of equal-sized blocks)
 * to empty. The sweep then moves the records out of them, which frees each run at once; a record
 * contains its key, so its table entry can be found. The scan reads the other runs for records
 * whose separately allocated values should move. The lap, a walk over all keys, moves tables, the
 * nodes of large values, and then history. Finally the free pages go back to the kernel. The cycle
 * runs on the shard's thread in short slices, and rests between them to stay within its share of the time.
 *
 * A cycle starts when too much of the node's resident memory is unused. At maxmemory the aim is to
 * keep the process within 1.25 times that limit. If writes still outrun compaction, it gets longer
 * slices and no rest.
 *
 * A cache at its limit fragments continuously, so its cycles do less work: they skip well-filled
 * size classes, and suspend the lap as soon as it finds little to move. The next cycle resumes the
 * lap, once the waste has grown again.
 *
 * Some waste cannot be compacted, such as that of vector indexes. So after cycles that moved
 * little, the shard backs off exponentially until the waste grows.
 *
 * The sweep comes before the lap because keys are walked in hash order, which empties no run before
 * the lap ends. A heavily written cache fragments faster than that. */
#include "shard/exec/compaction.h"

#include "shard/base/compact.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/db/upkeep.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/neighbours.h"
#include "shard/exec/shard.h"

#define MS_NS UINT64_C(1000000)
#define SLICE_NS 150000u
#define HURRIED_SLICE_NS 300000u
#define STEPS_AT_ONCE 4u /* Compaction steps between two readings of the clock. */
#define LOOK_NS (10 * MS_NS)
/* When compaction is far behind, it interrupts its walk over all keys this often to pick new slab
 * runs to empty. */
#define LAP_TURN_NS (5 * MS_NS)
#define WAIT_MAX_MS 300000u
#define CACHE_WAIT_MS 2000u
#define PAID_NS_PER_BYTE 16u
#define PAID_BYTES_MAX (UINT64_C(1) << 20)
/* If the walk over all keys takes longer than this per byte moved, it is finding little to move. */
#define POOR_NS_PER_BYTE 4u
#define PROGRAM_BYTES (11u << 20)
/* Headroom for the data written before a compaction cycle takes effect. */
#define MARGIN_BYTES (4u << 20)
#define LITTLE_BYTES (128u << 10)
#define STEP_BYTES (32u << 10)
#define PROBES 8u /* Blocks sampled in a slab run to decide whether it is worth scanning. */
#define MOVES_AT_ONCE 8u
/* Thresholds of waste_share(). */
#define SHARE_TO_RELEASE 0.6
#define SHARE_TO_START 0.75
#define SHARE_TO_HURRY 0.85
#define SHARE_TO_SPEND 0.95

struct compaction_settings compaction_settings;

enum phase { RESTS, PLANS, SWEEPS, SCANS, MOVES, FINISHES, RELEASES };

struct compaction {
    struct shard *shard;
    struct task task;
    struct timer timer;
    enum phase phase;
    int64_t written_bytes; /* db_written_bytes() at the last slice. */
    uint64_t cycle_bytes;  /* Bytes moved in this cycle. */
    bool has_rested;
    bool is_cache; /* The cycle began while the node was at maxmemory. */
    /* Time spent on the lap (the walk over all keys) since the scan phase, and the bytes it
     * moved. */
    uint64_t lap_ns, lap_bytes;
    uint64_t other_ns; /* Time spent on the other phases of this cycle. */
    bool is_in_lap;    /* The last cycle did not finish its walk over all keys. */
    struct db_lap lap;
    uint32_t engine;  /* After the keys: the engine whose own state the lap has reached. */
    struct buf found; /* Keys to move, found in the slab run that was just scanned. */
    uint64_t look_ns, wait_ms, wait_until_ns, debt_ns;
    /* Bytes moved since the walk over all keys began, and the wasted bytes that remained after the
     * last cycle. */
    uint64_t moved_bytes, waste_left;
    struct compaction_stats stats;
};

const struct compaction_stats *compaction_stats(const struct shard *s)
{
    return &s->compaction->stats;
}

/* ---- Deciding how much time compaction gets */

static uint32_t percent_between(double value, double low, double high)
{
    const struct compaction_settings *c = &compaction_settings;
    double part = value >= high ? 1 : (value - low) / (high - low);
    return c->cycle_max <= c->cycle_min
               ? c->cycle_min
               : c->cycle_min + (uint32_t)(part * (c->cycle_max - c->cycle_min));
}

/* Returns the wasted memory as a fraction of the waste that a full node can afford. That allowance
 * is a quarter of maxmemory, minus the program's size and the work budget, which queries may
 * slightly exceed. Below maxmemory, only a process near its own limit has such an allowance. */
static double waste_share(const struct shard *s, struct resident r)
{
    uint64_t max = s->shared->maxmemory;
    if (max == 0 || r.bytes <= max)
        return headroom_is_tight() ? (double)r.wasted / ((double)headroom_reserve() / 2 + 1) : 0;
    uint64_t taken = PROGRAM_BYTES + budget_limit((struct memory_use){.lasting = max}) / 4 * 5;
    taken += MARGIN_BYTES;
    uint64_t least = max / 18 > 6u << 20 ? max / 18 : 6u << 20;
    return (double)r.wasted / (double)(max / 4 > taken + least ? max / 4 - taken : least);
}

/* Returns the node's resident memory. The reading is cached and shared by all shards. */
static struct resident resident_now(const struct shard *s)
{
    uint64_t now_ns = s->reactor.mono_ns;
    static _Atomic uint64_t read_ns, bytes, wasted;
    if (read_ns + LOOK_NS / 2 <= now_ns) {
        read_ns = now_ns;
        struct resident r = mem_resident();
        bytes = r.bytes;
        wasted = r.wasted;
        /* A process near its own limit releases pages in headroom_watch(). It may lack the address
         * space for another thread. */
        uint64_t max = s->shared->maxmemory;
        if (max != 0 && r.bytes > max && waste_share(s, r) > SHARE_TO_RELEASE) mem_release_soon();
    }
    return (struct resident){bytes, wasted};
}

static bool is_full_cache(const struct shard *s, struct resident r)
{
    uint64_t max = s->shared->maxmemory;
    return max != 0 && r.bytes > max && r.bytes - r.wasted > max - max / 8;
}

/* True if fragmentation alone is about to take the process beyond 1.25 times maxmemory, or to its own
 * limit. */
static bool is_overrun(const struct shard *s, struct resident r)
{
    return (r.wasted + PROGRAM_BYTES >= s->shared->maxmemory / 5 && waste_share(s, r) >= 1) ||
           (headroom_is_short(headroom_lately()) && r.wasted > headroom_reserve() / 2);
}

static bool is_far_behind(const struct shard *s, struct resident r)
{
    return waste_share(s, r) > SHARE_TO_HURRY || is_overrun(s, r);
}

/* Returns the percentage of time that compaction should get, or 0. */
static uint32_t urgency(const struct shard *s, struct resident r)
{
    const struct compaction_settings *c = &compaction_settings;
    double wasted = (double)r.wasted, share = waste_share(s, r);
    double waste_percent = 100 * wasted / ((double)r.bytes - wasted + 1);
    uint32_t percent = 0, near_limit = 0;
    if (!c->enabled) return 0;
    if (is_overrun(s, r)) share = 1;
    /* A cache at maxmemory ignores the configured thresholds and uses waste_share(). Fewer cycles
     * that each reclaim more are cheaper for it. */
    if (!is_full_cache(s, r) && r.wasted >= c->ignore_bytes && waste_percent >= c->threshold_lower)
        percent = percent_between(waste_percent, c->threshold_lower, c->threshold_upper);
    if (share > SHARE_TO_START) near_limit = percent_between(share, 0, SHARE_TO_HURRY);
    return percent > near_limit ? percent : near_limit;
}

static bool is_locked(void *shard, const struct record *r)
{
    const struct shard *s = shard;
    return key_locks_any(&s->locks) &&
           key_locks_hold(&s->locks, hash_bytes(record_key(r)), record_key(r));
}

static bool has_waste_grown(struct compaction *c, struct resident r, uint64_t by)
{
    if (r.wasted < c->waste_left) c->waste_left = r.wasted;
    return r.wasted > c->waste_left + c->waste_left / 16 + by;
}

static void begin_cycle(struct compaction *c)
{
    c->phase = PLANS;
    if (!c->is_in_lap) {
        c->lap = (struct db_lap){.is_held = is_locked, .ctx = c->shard};
        c->engine = 0;
        c->moved_bytes = 0;
    }
    c->is_in_lap = c->has_rested = true;
    c->debt_ns = c->other_ns = c->cycle_bytes = 0;
}

void compaction_poll(struct shard *s)
{
    struct compaction *c = s->compaction;
    uint64_t now_ns = s->reactor.mono_ns;
    if (now_ns < c->look_ns || c->phase != RESTS || !compaction_settings.enabled) return;
    c->look_ns = now_ns + LOOK_NS;
    struct resident r = resident_now(s);
    uint32_t percent = urgency(s, r);
    bool has_grown = has_waste_grown(c, r, 1u << 20);
    /* The last cycles may have moved little only because the values were in use. */
    if (headroom_is_tight())
        c->wait_until_ns = min_u64(c->wait_until_ns, now_ns + CACHE_WAIT_MS * MS_NS);
    if (percent == 0 || (now_ns < c->wait_until_ns && !has_grown)) return;
    begin_cycle(c);
    c->is_cache = is_full_cache(s, r);
    stat_set(&c->stats.percent, percent);
    task_wake(&s->reactor.tasks, &c->task);
}

/* ---- Moving single keys */

static void count_slice(struct compaction *c, struct moved before, uint64_t start_cpu_ns)
{
    uint64_t cpu_ns = clock_thread_cpu_ns() - start_cpu_ns;
    stat_bump(&c->stats.hits, mem_moved.blocks - before.blocks);
    stat_bump(&c->stats.misses, mem_moved.left_alone - before.left_alone);
    stat_bump(&c->stats.spent_ns, cpu_ns);
    if (cpu_ns > c->stats.slice_ns_max) stat_set(&c->stats.slice_ns_max, cpu_ns);
}

static void move_keys(struct shard *s, const struct candidate *keys, size_t count)
{
    const struct db_lap rules = {.is_held = is_locked, .ctx = s};
    for (const struct candidate *k = keys; k < keys + count; k++)
        db_prefetch_bucket(s->ks, &(struct db_key){.hash = k->hash, .slot = k->slot, .db = k->db});
    for (const struct candidate *k = keys; k < keys + count; k++)
        db_compact_record(s->ks, &rules, k->slot, k->hash, k->record);
}

void compaction_move(struct shard *s, const struct candidate *keys, uint32_t count)
{
    struct moved before = mem_moved;
    uint64_t start_cpu_ns = clock_thread_cpu_ns();
    move_keys(s, keys, count);
    count_slice(s->compaction, before, start_cpu_ns);
}

/* ---- Scan of the records in address order, several times faster than a walk over all keys */

/* Returns the block if it looks like a record with a separately allocated value, or else NULL. */
static struct record *record_with_parts(struct slab_run run, size_t index)
{
    struct record *r = (struct record *)(void *)(run.first + index * run.bytes);
    return (r->flags & RECORD_OUT) && db_may_be_record(r, run.bytes) && !record_is_cold(r) ? r
                                                                                           : NULL;
}

static void scan_run(struct compaction *c, struct slab_run run)
{
    bool has_any = false;
    for (uint32_t i = 0; i < PROBES && run.count > 0 && !has_any; i++)
        has_any = record_with_parts(run, i * run.count / PROBES) != NULL;
    for (uint32_t i = 0; has_any && i < run.count; i++) {
        struct record *r = record_with_parts(run, i);
        if (r == NULL ||
            (!record_is_full(r) && !slab_may_move(record_out(r)->ptr, record_out(r)->cap)))
            continue;
        struct db_key key = db_key(0, record_key(r));
        struct candidate found = {.record = r, .hash = key.hash, .slot = key.slot};
        buf_add(&c->found, &found, sizeof found);
    }
}

/* Scans one slab run, or moves a few of the keys found in it. Returns false when all runs are
 * done. */
static bool scan_step(struct compaction *c)
{
    struct slab_run run;
    if (c->found.len == 0) {
        if (!slab_next_run(&run)) return false;
        scan_run(c, run);
        return true;
    }
    size_t count = c->found.len / sizeof(struct candidate);
    size_t left = count > MOVES_AT_ONCE ? count - MOVES_AT_ONCE : 0;
    move_keys(c->shard, (struct candidate *)(void *)c->found.data + left, count - left);
    c->found.len = left * sizeof(struct candidate);
    return true;
}

/* ---- Running a compaction cycle */

static void move_block(void *compaction, void *block, size_t bytes)
{
    struct compaction *c = compaction;
    db_compact_block(c->shard->ks, &c->lap, block, bytes);
}

static void end_cycle(struct compaction *c)
{
    bool was_useful = c->moved_bytes >= LITTLE_BYTES || compaction_settings.ignore_bytes == 1;
    c->wait_ms = was_useful || c->is_in_lap ? 0 : c->wait_ms == 0 ? 100 : 2 * c->wait_ms;
    if (c->is_cache && c->wait_ms < CACHE_WAIT_MS) c->wait_ms = CACHE_WAIT_MS;
    if (c->wait_ms > WAIT_MAX_MS) c->wait_ms = WAIT_MAX_MS;
    c->wait_until_ns = c->shard->reactor.mono_ns + c->wait_ms * MS_NS;
    c->look_ns = c->shard->reactor.mono_ns + LOOK_NS;
    c->waste_left = mem_resident().wasted;
    /* If compaction is far behind and this cycle helped, start the next cycle without a pause. */
    if (is_far_behind(c->shard, resident_now(c->shard)) && c->cycle_bytes >= LITTLE_BYTES)
        c->wait_until_ns = 0;
    c->phase = RESTS;
    buf_free(&c->found);
    stat_bump(&c->stats.cycles, 1);
    stat_set(&c->stats.percent, 0);
}

static bool lap_step(struct compaction *c)
{
    return db_compact_step(c->shard->ks, &c->lap) || engines_compact(c->shard, &c->engine);
}

static void step(struct compaction *c)
{
    switch (c->phase) {
    case PLANS:
        if (!slab_plan_step()) c->phase = SWEEPS;
        break;
    case SWEEPS:
        if (!slab_sweep_step(move_block, c)) c->phase = SCANS;
        break;
    case SCANS:
        if (!c->is_cache || !scan_step(c)) c->phase = MOVES;
        c->lap_ns = c->lap_bytes = 0;
        break;
    case MOVES:
        if (compaction_settings.enabled && lap_step(c)) break;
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

/* Suspends the lap (the walk over all keys) in a full cache when it finds little to move. The lap
 * first gets at least an eighth of the other phases' time, so that it eventually completes even on
 * a large shard. It goes on if the waste is out of hand, because no other phase reaches large values. */
static void note_lap_step(struct compaction *c, uint64_t ns, uint64_t bytes)
{
    c->lap_ns += ns;
    c->lap_bytes += bytes;
    if (c->phase == MOVES && c->is_cache && c->lap_ns > SLICE_NS + c->other_ns / 8 &&
        c->lap_ns > c->lap_bytes * POOR_NS_PER_BYTE &&
        !is_overrun(c->shard, resident_now(c->shard)))
        c->phase = FINISHES;
}

/* Runs one slice and returns its duration in nanoseconds. */
static uint64_t run_slice(struct compaction *c, uint64_t slice_ns)
{
    const struct clock *clock = c->shard->reactor.clock;
    struct slab *slab = slab_use(c->shard->slab);
    struct moved before = mem_moved;
    uint64_t start_cpu_ns = clock_thread_cpu_ns(), start_ns = clock_mono_ns(clock), spent_ns = 0;
    while (c->phase != RESTS && spent_ns < slice_ns) {
        uint64_t bytes = mem_moved.bytes, before_ns = spent_ns;
        enum phase phase = c->phase;
        for (uint32_t i = phase == MOVES ? STEPS_AT_ONCE : 1;
             i > 0 && c->phase == phase && mem_moved.bytes - bytes < STEP_BYTES; i--)
            step(c);
        c->moved_bytes += mem_moved.bytes - bytes;
        c->cycle_bytes += mem_moved.bytes - bytes;
        spent_ns = clock_mono_ns(clock) - start_ns;
        if (phase != MOVES) c->other_ns += spent_ns - before_ns;
        if (phase == MOVES) note_lap_step(c, spent_ns - before_ns, mem_moved.bytes - bytes);
    }
    (void)slab_use(slab);
    count_slice(c, before, start_cpu_ns);
    return spent_ns;
}

/* Returns extra time for a slice, in proportion to the bytes written since the last slice. This
 * slows writes down, and is a last resort. */
static uint64_t paid_ns(const struct compaction *c, struct resident r)
{
    uint64_t written = (uint64_t)(db_written_bytes(c->shard->ks) - c->written_bytes);
    if (c->has_rested || !is_overrun(c->shard, r)) return 0;
    return (written < PAID_BYTES_MAX ? written : PAID_BYTES_MAX) * PAID_NS_PER_BYTE;
}

/* The compaction task. The rest after a slice is capped, so a thread that was preempted during
 * the slice does not rest longer for it. */
static bool run(struct task *t, uint32_t budget_us)
{
    struct compaction *c = container_of(t, struct compaction, task);
    struct shard *s = c->shard;
    (void)budget_us;
    struct resident r = resident_now(s);
    bool hurries = is_far_behind(s, r) && db_written_bytes(s->ks) > c->written_bytes;
    if (c->phase == PLANS) mem_begin_moves(c->is_cache && waste_share(s, r) < SHARE_TO_SPEND);
    uint64_t spent_ns = run_slice(c, hurries ? HURRIED_SLICE_NS + paid_ns(c, r) : SLICE_NS);
    c->written_bytes = db_written_bytes(s->ks);
    c->has_rested = false;
    if (c->phase == MOVES && c->lap_ns > LAP_TURN_NS + c->other_ns && hurries) {
        c->phase = PLANS;
        c->other_ns = 0;
    }
    if (c->phase == RESTS || hurries) return c->phase != RESTS;
    uint32_t percent = urgency(s, r);
    if (percent > c->stats.percent) stat_set(&c->stats.percent, percent);
    c->debt_ns += (spent_ns < 2 * SLICE_NS ? spent_ns : 2 * SLICE_NS) * (100 - c->stats.percent) /
                  c->stats.percent;
    if (c->debt_ns < 2 * MS_NS) return true;
    reactor_arm(&s->reactor, &c->timer, c->debt_ns / MS_NS);
    c->debt_ns %= MS_NS;
    c->has_rested = true;
    return false;
}

static bool crowds_load(struct compaction *c)
{
    uint64_t limit = memory_budget.process_bytes, reserve = headroom_reserve();
    if (limit == 0 || !compaction_settings.enabled) return false;
    struct resident r = mem_resident();
    return has_waste_grown(c, r, reserve / 4) && r.bytes + reserve > limit / 16 * 15;
}

bool compaction_catch_up(struct shard *s)
{
    struct compaction *c = s->compaction;
    if (c->phase == RESTS) {
        if (!crowds_load(c)) return false;
        begin_cycle(c);
        mem_begin_moves(false);
    }
    (void)run_slice(c, MS_NS);
    c->look_ns = UINT64_MAX; /* The task stays off until the load has ended. */
    return c->phase != RESTS;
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
                                         .found.tag = MEM_EXEC,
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
    buf_free(&s->compaction->found);
    mem_free(MEM_EXEC, s->compaction, sizeof *s->compaction);
}
