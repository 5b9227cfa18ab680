/* node/cluster/member/watchdog.c: detects shards and disks that hang. Ten times a second the control
 * thread wakes each shard with a probe. The shard answers at the start of its next event-loop
 * iteration and reports how much of its WAL is on disk. The watchdog adds up waiting time tick
 * by tick, so a pause of the whole process makes no shard seem to hang. It does make the node slow.
 *
 * A failover in the middle of a long script would discard its work, and the client would run it
 * again on the next primary. So a shard that is computing gets cluster-node-timeout, as in
 * Redis, and so does a slow fsync that no client waits for. */
#include "node/cluster/member/watchdog.h"

#include "node/cluster/member/group.h"
#include "shard/base/log.h"

#define PROBE_MS 100u
/* A longer gap between two watchdog ticks means that the control thread itself was paused. */
#define TICK_MS_MAX 100u
/* A shard that answers the probe within this time is under ordinary load, not blocked. */
#define BLOCKED_MS 50u
#define WINDOW_MS 10000u /* The period that the figures of the report cover. */
#define TICK_MS 25u
/* One pause counts for at most this long, so that only repeated ones make a node slow. */
#define PAUSE_MS_MAX 1000u
#define SLOW_DISK_MS 200u /* A disk that takes this long for one step holds the node up. */
#define HANG_LEASES 3u
/* A shard that uses more than this percentage of a CPU is computing. */
#define COMPUTING_PERCENT 10u

/* The state shared by a shard and the control thread. The shard writes the positions before it
 * clears `asked`. */
static struct probe {
    _Alignas(64) atomic_bool asked;
    _Atomic uint64_t durable_lsn, safe_lsn;
    atomic_bool sync_due, holds_clients;
} probes[SHARDS_MAX];

/* Measures how long a WAL position has not advanced although it should. */
struct standstill {
    uint64_t position, ms;
};

/* The remaining variables belong to the control thread. */
static struct watched_shard {
    uint64_t waited_ms, cpu_ns_before;
    struct standstill sync, clients;
} shards[SHARDS_MAX];
static struct watchdog_report report;
static uint64_t ticked_ms, probed_ms, window_ms;
static uint32_t delay_ms_in_window;
static double blocked_share, stalled_share, strained_share;

void watchdog_answer(struct worker *w)
{
    struct probe *p = &probes[w->index];
    if (likely(!atomic_load_explicit(&p->asked, memory_order_relaxed))) return;
    const struct journal *log = w->shard.journal;
    uint64_t end = log != NULL ? journal_lsn(log) : 0;
    p->durable_lsn = log != NULL ? journal_durable_lsn(log) : 0;
    p->safe_lsn = log != NULL ? journal_safe_lsn(log) : 0;
    p->sync_due = p->durable_lsn < end && config.appendfsync != JOURNAL_NO;
    p->holds_clients =
        log != NULL && (journal_behind(log) || (journal_makes_wait(log) && p->safe_lsn < end));
    p->asked = false;
}

struct watchdog_report watchdog_report(void)
{
    return report;
}

static uint64_t standstill_add(struct standstill *s, bool should_move, uint64_t position,
                               uint64_t step_ms)
{
    s->ms = should_move && position == s->position ? s->ms + step_ms : 0;
    s->position = position;
    return s->ms;
}

struct limits {
    uint64_t short_ms, long_ms;
};

static struct limits limits_now(void)
{
    struct group_settings s = cluster_group_settings_copy();
    uint64_t short_ms = (uint64_t)s.lease_ms * HANG_LEASES;
    return (struct limits){short_ms, s.restart_wait_ms > short_ms ? s.restart_wait_ms : short_ms};
}

static bool disk_hangs(uint32_t shard, struct limits limits, uint64_t step_ms)
{
    struct watched_shard *s = &shards[shard];
    const struct probe *p = &probes[shard];
    bool commits_wait = group_status(cluster_group()).orders->mode == TOPO_SYNC_FSYNC;
    uint64_t sync_ms = standstill_add(&s->sync, p->sync_due, p->durable_lsn, step_ms);
    uint64_t clients_ms = standstill_add(&s->clients, p->holds_clients, p->safe_lsn, step_ms);
    return clients_ms > limits.short_ms ||
           sync_ms > (commits_wait ? limits.short_ms : limits.long_ms);
}

/* Returns true if a shard that does not answer has been using the CPU since its wait passed
 * BLOCKED_MS. */
static bool computes(uint32_t shard)
{
    struct watched_shard *s = &shards[shard];
    if (s->waited_ms < BLOCKED_MS) return false;
    uint64_t cpu_ns = clock_cpu_ns_of(node.workers[shard]->thread);
    if (s->cpu_ns_before == 0) s->cpu_ns_before = cpu_ns;
    return (cpu_ns - s->cpu_ns_before) / 1000000 * 100 > s->waited_ms * COMPUTING_PERCENT;
}

/* Adds a step to a moving average, and returns that as a percentage. */
static uint32_t add_to_share(double *share, bool held_up, uint64_t step_ms, uint64_t paused_ms)
{
    double held_ms = (double)(held_up ? step_ms : paused_ms);
    *share += (held_ms - *share * (double)step_ms) / (WINDOW_MS / 2.0);
    return (uint32_t)(*share * 100);
}

static void take_shares(uint64_t step_ms, uint64_t waited_ms)
{
    bool clients_wait = false, sync_waits = false;
    uint64_t paused_ms = step_ms >= TICK_MS + BLOCKED_MS ? step_ms - TICK_MS : 0;
    for (uint32_t i = 0; i < node.shards; i++) {
        clients_wait |= shards[i].clients.ms >= SLOW_DISK_MS;
        sync_waits |= shards[i].sync.ms >= SLOW_DISK_MS && config.appendfsync == JOURNAL_ALWAYS;
    }
    bool blocked = clients_wait || waited_ms >= BLOCKED_MS;
    report.stalled_percent = add_to_share(&stalled_share, clients_wait, step_ms, paused_ms);
    report.blocked_percent = add_to_share(&blocked_share, blocked, step_ms, paused_ms);
    report.strained_percent =
        add_to_share(&strained_share, blocked || sync_waits, step_ms, paused_ms);
}

static void take_delay(uint64_t now_ms, uint64_t waited_ms, uint64_t paused_ms)
{
    if (now_ms - window_ms >= WINDOW_MS) {
        window_ms = now_ms;
        report.delay_ms = delay_ms_in_window;
        delay_ms_in_window = 0;
    }
    uint32_t delay_ms = waited_ms < UINT32_MAX ? (uint32_t)waited_ms : UINT32_MAX;
    report.waiting_ms = delay_ms;
    if (paused_ms > delay_ms) delay_ms = (uint32_t)paused_ms;
    if (delay_ms > delay_ms_in_window) delay_ms_in_window = delay_ms;
    if (delay_ms > report.delay_ms) report.delay_ms = delay_ms;
}

static void set_verdict(bool *verdict, bool hangs, const char *what)
{
    if (hangs && !*verdict)
        log_warning("watchdog",
                    "%s{what} makes no progress; an in-sync replica will take over if this node is "
                    "a primary",
                    what);
    if (!hangs && *verdict) log_notice("watchdog", "%s{what} makes progress again", what);
    *verdict = hangs;
}

static void watch_shards(uint64_t now_ms, uint64_t gap_ms)
{
    uint64_t step_ms = gap_ms < TICK_MS_MAX ? gap_ms : TICK_MS_MAX;
    struct limits limits = limits_now();
    uint64_t longest_ms = 0;
    bool any_computes = false, any_disk_hangs = false;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct watched_shard *s = &shards[i];
        if (probes[i].asked) {
            s->waited_ms += step_ms;
            /* The shard has not answered, so its WAL positions are stale. Keep the previous result
             * for the disk. */
            any_disk_hangs |= report.disk_hangs;
        } else {
            s->waited_ms = s->cpu_ns_before = 0;
            any_disk_hangs |= disk_hangs(i, limits, step_ms);
        }
        any_computes |= computes(i);
        if (s->waited_ms > longest_ms) longest_ms = s->waited_ms;
    }
    take_shares(gap_ms, longest_ms);
    take_delay(now_ms, longest_ms, gap_ms > TICK_MS_MAX ? gap_ms : 0);
    set_verdict(&report.shard_hangs, longest_ms > (any_computes ? limits.long_ms : limits.short_ms),
                "a shard");
    set_verdict(&report.disk_hangs, any_disk_hangs, "the disk");
}

static void tick(struct loop *l)
{
    uint64_t now_ms = loop_now_ms(l), gap_ms = ticked_ms != 0 ? now_ms - ticked_ms : 0;
    ticked_ms = now_ms;
    if (node_loading() || node.stopping) return;
    watch_shards(now_ms, gap_ms < PAUSE_MS_MAX ? gap_ms : PAUSE_MS_MAX);
    if (now_ms - probed_ms < PROBE_MS) return;
    probed_ms = now_ms;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct io *io = node.workers[i]->shard.io;
        if (!atomic_exchange(&probes[i].asked, true)) io->ops->wake(io);
    }
}

const struct loop_module cluster_watchdog_module = {.tick = tick};
