/* node/operator/config/memory.c: the settings of memory: its limit, eviction, and how freed memory
 * returns to the system. They are parsed at startup and by CONFIG SET. */
#include "node/core/node.h"
#include "node/operator/config/rows.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/compaction.h"
#include "shard/offload/stats.h"

static uint64_t maxmemory; /* 0 means no limit. */
/* The work budget: memory for running queries, scripts and transactions. 0 derives it from the
 * memory limits. */
static uint64_t work_max;
/* Background threads of the allocator return freed pages (shard/base/mem.h). */
static bool bg_thread;

static const struct policy {
    enum evict_order order;
    bool expiring;
    enum db_stamp stamp;
} policies[] = {
    {EVICT_LEAST_USED, true, DB_STAMP_LRU},  {EVICT_LEAST_USED, true, DB_STAMP_LFU},
    {EVICT_RANDOM, true, DB_STAMP_NONE},     {EVICT_SOONEST, true, DB_STAMP_NONE},
    {EVICT_LEAST_USED, true, DB_STAMP_LRM},  {EVICT_LEAST_USED, false, DB_STAMP_LRU},
    {EVICT_LEAST_USED, false, DB_STAMP_LFU}, {EVICT_RANDOM, false, DB_STAMP_NONE},
    {EVICT_LEAST_USED, false, DB_STAMP_LRM}, {EVICT_NOTHING, false, DB_STAMP_NONE},
};
/* The names are those of Redis 8. Each value is an index into `policies`. */
NAMES(policy_names, {"volatile-lru", 0}, {"volatile-lfu", 1}, {"volatile-random", 2},
      {"volatile-ttl", 3}, {"volatile-lrm", 4}, {"allkeys-lru", 5}, {"allkeys-lfu", 6},
      {"allkeys-random", 7}, {"allkeys-lrm", 8}, {"noeviction", 9});
static uint32_t policy, samples, tenacity;

/* The tenacity sets how long a shard may evict in one event-loop iteration: 1 ms by default, and
 * 10 ms at most. */
static void apply_eviction(void)
{
    const struct policy *p = &policies[policy];
    node.shared.evict = (struct evict_policy){
        .order = p->order, .expiring = p->expiring, .samples = samples, .slice_us = tenacity * 100};
    /* Disk offload needs access times under every policy. */
    db_stamps.mode = p->stamp == DB_STAMP_NONE && tier_settings.enabled ? DB_STAMP_LRU : p->stamp;
}

static void apply_memory(void)
{
    atomic_store_explicit(&node.shared.maxmemory, maxmemory, memory_order_relaxed);
    memory_budget.maxmemory = maxmemory;
    memory_budget.work_max = work_max;
}

static void apply_bg_thread(void)
{
    if (!mem_background(bg_thread))
        log_warning("config",
                    "the allocator could not start its thread: freed memory goes back late");
}

// clang-format off
static const struct directive rows[] = {
    SIZE("maxmemory", maxmemory, "0", 0, INT64_MAX, LIVE, .applied = apply_memory),
    SIZE("maxmemory-work", work_max, "0", 0, INT64_MAX, LIVE, .applied = apply_memory),
    ENUM("maxmemory-policy", policy, policy_names, "noeviction", LIVE, .shared = true, .applied = apply_eviction),
    U32("maxmemory-samples", samples, "5", 1, INT32_MAX, LIVE, .applied = apply_eviction),
    U32("maxmemory-eviction-tenacity", tenacity, "10", 0, 100, LIVE, .applied = apply_eviction),
    U32("lfu-log-factor", db_stamps.lfu_log_factor, "10", 0, INT32_MAX, LIVE),
    U32("lfu-decay-time", db_stamps.lfu_decay_minutes, "1", 0, INT32_MAX, LIVE),
    FLAG("lazyfree-lazy-eviction", "yes", NONE),
    FLAG("lazyfree-lazy-expire", "yes", NONE),
    FLAG("lazyfree-lazy-server-del", "yes", NONE),
    FLAG("lazyfree-lazy-user-del", "yes", NONE),
    FLAG("lazyfree-lazy-user-flush", "yes", NONE),
    BOOL("activedefrag", compaction_settings.enabled, "yes", LIVE),
    SIZE("active-defrag-ignore-bytes", compaction_settings.ignore_bytes, "16777216", 1, INT64_MAX, LIVE),
    U32("active-defrag-threshold-lower", compaction_settings.threshold_lower, "10", 0, 1000, LIVE),
    U32("active-defrag-threshold-upper", compaction_settings.threshold_upper, "100", 0, 1000, LIVE),
    U32("active-defrag-cycle-min", compaction_settings.cycle_min, "1", 1, 99, LIVE),
    U32("active-defrag-cycle-max", compaction_settings.cycle_max, "25", 1, 99, LIVE),
    NUMBER("active-defrag-max-scan-fields", "1000", 1, INT64_MAX, NONE),
    BOOL("jemalloc-bg-thread", bg_thread, "yes", LIVE, .applied = apply_bg_thread),
};
// clang-format on

static void on_change(const struct directive *d)
{
    if (d->target == &tier_settings.enabled) apply_eviction();
}

CONFIG_SUBJECT(memory, .changed = on_change);
