/* node/data/persistence/info.c: the persistence fields of INFO (loading, RDB and WAL), written on the
 * client's worker from atomic counters. */
#include "node/operator/admin/info.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/persistence/dump.h"
#include "node/data/persistence/import/import.h"
#include "node/data/persistence/load.h"
#include "node/data/persistence/saving.h"
#include "node/operator/config/config.h"

static void loading_fields(struct info_writer *w)
{
    uint64_t done, total;
    int64_t elapsed_s = (clock_wall_us(&clock_real) - node.load.start_wall_us) / 1000000;
    load_progress(&done, &total);
    info_i64(w, "loading_start_time", node.load.start_wall_us / 1000000);
    info_u64(w, "loading_total_bytes", total);
    info_i64(w, "loading_rdb_used_mem", 0);
    info_u64(w, "loading_loaded_bytes", done);
    info_f2(w, "loading_loaded_perc", total > 0 ? (double)done * 100 / (double)total : 0);
    /* As in Redis, assume that the remaining bytes load at the average rate so far. */
    info_i64(w, "loading_eta_seconds",
             elapsed_s == 0 ? 1 : (int64_t)((uint64_t)elapsed_s * (total - done) / (done + 1)));
}

void loading_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    bool syncs = atomic_load(&node.role_limits) & ROLE_LOADING;
    bool loads = node_loading(); /* Read the flag once, because the load may end meanwhile. */
    info_i64(w, "loading", loads || syncs);
    info_i64(w, "async_loading", node.load.syncs && !syncs);
    if (loads) loading_fields(w);
    struct checkpoint_facts c;
    struct dump_facts d;
    checkpoint_facts(&c);
    dump_facts(&d);
    info_f2(w, "current_fork_perc", 0);
    info_u64(w, "current_save_keys_processed", c.keys + d.keys);
    info_u64(w, "current_save_keys_total", c.keys_total + d.keys_total);
    int64_t ms = c.runs ? c.current_ms : d.current_ms;
    info_u64(w, "current_save_keys_per_sec", ms > 0 ? (c.keys + d.keys) * 1000 / (uint64_t)ms : 0);
}

void snapshot_info(struct info_writer *w, const struct info_sums *t)
{
    struct dump_facts d;
    (void)t;
    dump_facts(&d);
    info_u64(w, "rdb_changes_since_last_save", d.changes);
    info_i64(w, "rdb_bgsave_in_progress", d.runs);
    info_i64(w, "rdb_last_save_time", d.saved_s);
    info_str(w, "rdb_last_bgsave_status", d.failed ? "err" : "ok");
    info_i64(w, "rdb_last_bgsave_time_sec", saving_seconds_of(d.last_ms));
    info_i64(w, "rdb_last_bgsave_time_msec", d.last_ms);
    info_i64(w, "rdb_current_bgsave_time_sec", saving_seconds_of(d.current_ms));
    info_u64(w, "rdb_saves", d.count);
    info_i64(w, "data_is_kept", config.appendonly);
    if (node_loading()) return;
    if (import_read_files()[0] != 0) info_str(w, "redis_files_read", import_read_files());
    if (import_unread_files()[0] != 0) info_str(w, "redis_files_not_read", import_unread_files());
}

void aof_info(struct info_writer *w, const struct info_sums *t)
{
    const struct shard_log_stats *j = &t->log;
    info_u64(w, "aof_enabled", j->is_on);
    struct checkpoint_facts c;
    checkpoint_facts(&c);
    info_i64(w, "aof_rewrite_in_progress", c.runs);
    info_i64(w, "aof_rewrite_scheduled", c.scheduled);
    info_i64(w, "aof_last_rewrite_time_sec", saving_seconds_of(c.last_ms));
    info_i64(w, "aof_last_rewrite_time_msec", c.last_ms);
    info_i64(w, "aof_current_rewrite_time_sec", saving_seconds_of(c.current_ms));
    info_str(w, "aof_last_bgrewrite_status", c.failures > 0 ? "err" : "ok");
    info_u64(w, "aof_rewrites", c.count);
    info_u64(w, "aof_rewrites_consecutive_failures", c.failures);
    info_str(w, "aof_last_write_status", j->refusing ? "err" : "ok");
    if (j->is_on == 0) return;
    info_u64(w, "aof_current_size", c.bytes);
    info_u64(w, "aof_base_size", c.base_bytes);
    info_u64(w, "aof_delayed_fsync", j->delayed_syncs);
    info_u64(w, "journal_generation", j->generation);
    info_u64(w, "journal_lsn", j->lsn);
    info_u64(w, "journal_durable_lsn", j->durable_lsn);
    info_u64(w, "journal_frames", j->frames);
    info_u64(w, "journal_units", j->records);
    info_u64(w, "journal_syncs", j->syncs);
    info_u64(w, "journal_segments", j->segments);
    info_u64(w, "journal_last_sync_usec", j->last_sync_us);
    info_i64(w, "journal_memory_newer_than_disk",
             atomic_load_explicit(&node.shared.refuse_rc, memory_order_relaxed) == RC_IO);
    info_u64(w, "journal_refusing_shards",
             atomic_load_explicit(&node.shared.refusing, memory_order_relaxed));
}
