/* node/operator/admin/data_info.c: the INFO fields about memory and keys. The calling thread reads the
 * figures of all shards in place. */
#include <stdio.h>
#include <sys/resource.h>

#include "engines/workspace/workspace.h"
#include "node/core/client_evict.h"
#include "node/core/commands.h"
#include "node/core/conn_memory.h"
#include "node/operator/admin/info.h"
#include "node/operator/admin/memory.h"
#include "node/operator/admin/slowlog.h"
#include "node/operator/config/config.h"
#include "shard/base/cgroup.h"
#include "shard/base/memory/budget.h"
#include "shard/exec/compaction.h"
#include "shard/script/script.h"

/* Returns the limit of `ulimit -v`, or 0. Memory that is allocated and never touched counts there. */
static uint64_t address_space_limit(void)
{
    struct rlimit l;
    return getrlimit(RLIMIT_AS, &l) == 0 && l.rlim_cur != RLIM_INFINITY ? l.rlim_cur : 0;
}

/* The least of maxmemory and what the process may take, and where that comes from. */
static void limit_info(struct info_writer *w)
{
    uint64_t max = memory_budget.maxmemory, process = memory_budget.process_bytes,
             container = cgroup_memory_limit(), machine = machine_memory_bytes();
    bool is_maxmemory = max != 0 && max < process;
    info_u64(w, "effective_memory_limit", is_maxmemory ? max : process);
    info_str(w, "effective_memory_limit_source",
             is_maxmemory           ? "maxmemory"
             : process >= machine   ? "machine"
             : process >= container ? "container"
                                    : "ulimit");
}

static void account_info(struct info_writer *w)
{
    struct memory_account account;
    struct memory_use use = budget_use();
    memory_account_read(&account);
    info_u64(w, "used_memory_rss", account.resident);
    info_human(w, "used_memory_rss_human", account.resident);
    for (uint32_t i = 0; i < MEMORY_KINDS; i++) {
        char name[40];
        (void)snprintf(name, sizeof name, "resident_%s", account.kinds[i].name);
        info_u64(w, name, account.kinds[i].bytes);
    }
    uint64_t resting = memory_budget.maxmemory == 0 ? budget_resting_work(use, node.shards)
                                                    : memory_budget.resting_work;
    info_u64(w, "mem_not_counted_for_evict",
             mem_live_bytes(MEM_JOURNAL) + mem_live_bytes(MEM_RAFT) + mem_live_bytes(MEM_CLUSTER) +
                 (use.work > resting ? use.work - resting : 0));
    limit_info(w);
    info_i64(w, "workspace_quotas", workspace_quotas_in_use());
    info_u64(w, "process_memory_limit", memory_budget.process_bytes);
    info_u64(w, "process_address_space_limit", address_space_limit());
    info_u64(w, "work_memory_limit", budget_limit(use));
    info_i64(w, "work_memory_held", work_memory_held());
    info_i64(w, "work_memory_workspaces", account_all_holdings());
    info_u64(w, "work_memory_refusals", memory_budget.refusals);
}

static struct compaction_stats sum_compaction(void)
{
    struct compaction_stats sum = {0};
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct compaction_stats *one = compaction_stats(&node.workers[i]->shard);
        if (stat_get(&one->percent) > sum.percent) sum.percent = stat_get(&one->percent);
        sum.hits += stat_get(&one->hits);
        sum.misses += stat_get(&one->misses);
        sum.cycles += stat_get(&one->cycles);
        sum.spent_ns += stat_get(&one->spent_ns);
        if (stat_get(&one->slice_ns_max) > sum.slice_ns_max)
            sum.slice_ns_max = stat_get(&one->slice_ns_max);
    }
    return sum;
}

void memory_info(struct info_writer *w, const struct info_sums *t)
{
    struct mem_stats m;
    mem_stats_read(&m);
    uint64_t used = mem_live_bytes_all(), rss = mem_rss_bytes(), most = memory_peak(used);
    uint64_t maxmemory = atomic_load_explicit(&node.shared.maxmemory, memory_order_relaxed);
    char policy[256];
    config_text("maxmemory-policy", policy);
    uint64_t data = mem_live_bytes(MEM_DATA), tables = mem_live_bytes(MEM_TABLE);
    info_u64(w, "used_memory", used);
    info_human(w, "used_memory_human", used);
    account_info(w);
    info_u64(w, "used_memory_peak", most);
    info_human(w, "used_memory_peak_human", most);
    info_fmt(w, "used_memory_peak_perc", "%.2f%%", (double)used * 100 / (double)most);
    info_u64(w, "used_memory_startup", memory_at_start());
    info_u64(w, "used_memory_overhead", used - data);
    info_u64(w, "used_memory_dataset", data);
    info_fmt(w, "used_memory_dataset_perc", "%.2f%%",
             used > 0 ? (double)data * 100 / (double)used : 0.0);
    info_u64(w, "used_memory_tables", tables);
    info_u64(w, "used_memory_clients", mem_live_bytes(MEM_CONN) + mem_live_bytes(MEM_REPLY));
    info_u64(w, "used_memory_journal", mem_live_bytes(MEM_JOURNAL));
    info_u64(w, "used_memory_engines", mem_live_bytes(MEM_ENGINE));
    info_u64(w, "allocator_allocated", m.allocated_bytes);
    info_u64(w, "allocator_active", m.active_bytes);
    info_u64(w, "allocator_resident", m.resident_bytes);
    info_u64(w, "total_system_memory", machine_memory_bytes());
    info_human(w, "total_system_memory_human", machine_memory_bytes());
    info_u64(w, "maxmemory", maxmemory);
    info_human(w, "maxmemory_human", maxmemory);
    info_str(w, "maxmemory_policy", policy);
    struct script_counts scripts;
    script_count(&scripts);
    info_u64(w, "number_of_cached_scripts", scripts.scripts);
    info_u64(w, "number_of_functions", scripts.functions);
    info_u64(w, "number_of_libraries", scripts.libraries);
    info_f2(w, "mem_fragmentation_ratio", used > 0 ? (double)rss / (double)used : 0);
    info_i64(w, "mem_fragmentation_bytes", (int64_t)rss - (int64_t)used);
    struct replication_memory stream = memory_of_replication();
    info_u64(w, "mem_replication_backlog", stream.backlog);
    info_u64(w, "mem_total_replication_buffers", stream.backlog + stream.replicas);
    info_u64(w, "mem_clients_slaves", stream.replicas);
    info_str(w, "mem_allocator", mem_allocator_name());
    info_u64(w, "active_defrag_running", sum_compaction().percent);
    info_u64(w, "lazyfree_pending_objects", t->s.lazy_pending);
    info_u64(w, "lazyfreed_objects", t->s.lazy_freed);
}

static void slow_commands_info(struct info_writer *w)
{
    struct slowlog_totals all = {.count = 0};
    for (uint32_t id = 0; id < commands_count(); id++) {
        struct slowlog_totals t = slowlog_totals_of(id);
        all = (struct slowlog_totals){all.count + t.count, all.sum_us + t.sum_us,
                                      t.max_us > all.max_us ? t.max_us : all.max_us};
    }
    info_u64(w, "slowlog_commands_count", all.count);
    info_fmt(w, "slowlog_commands_time_ms_max", "%.2f", (double)all.max_us / 1000);
    info_fmt(w, "slowlog_commands_time_ms_sum", "%.2f", (double)all.sum_us / 1000);
}

void keys_info(struct info_writer *w, const struct info_sums *t)
{
    info_u64(w, "expired_subkeys", t->s.expired_fields);
    info_u64(w, "expired_keys", t->s.expired);
    info_u64(w, "expire_cycle_cpu_milliseconds", t->s.expire_cycle_us / 1000);
    info_u64(w, "evicted_keys", t->s.evicted);
    info_u64(w, "evicted_clients", client_evicted_count());
    info_u64(w, "keyspace_hits", t->s.hits);
    info_u64(w, "keyspace_misses", t->s.misses);
    struct compaction_stats compaction = sum_compaction();
    info_u64(w, "active_defrag_hits", compaction.hits);
    info_u64(w, "active_defrag_misses", compaction.misses);
    info_u64(w, "active_defrag_cycles", compaction.cycles);
    info_u64(w, "active_defrag_cpu_milliseconds", compaction.spent_ns / 1000000);
    info_u64(w, "active_defrag_slice_max_usec", compaction.slice_ns_max / 1000);
    slow_commands_info(w);
}

void keyspace_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    int64_t now_ms = clock_wall_us(&clock_real) / 1000;
    for (uint32_t db = 0; db < config.databases; db++) {
        uint64_t keys = 0, expires = 0, timed = 0;
        int64_t ttl = 0;
        for (uint32_t i = 0; i < node.shards; i++) {
            const struct keyspace *ks = node.workers[i]->shard.ks;
            keys += db_count(ks, (uint8_t)db);
            expires += db_count_expires(ks, (uint8_t)db);
            timed += db_count_timed(ks, (uint8_t)db);
            int64_t one = db_average_ttl_ms(ks, (uint8_t)db, now_ms);
            if (one > ttl) ttl = one;
        }
        if (keys == 0) continue;
        char name[16];
        (void)snprintf(name, sizeof name, "db%u", db);
        info_fmt(w, name, "keys=%llu,expires=%llu,avg_ttl=%lld,subexpiry=%llu",
                 (unsigned long long)keys, (unsigned long long)expires, (long long)ttl,
                 (unsigned long long)timed);
    }
}
