/* The disk offload fields of INFO memory. Any worker sums them from all shards' counters. */
#include "node/operator/admin/info.h"

#include "node/core/node.h"
#include "node/data/offload/offload_priv.h"

static struct tier_stats sum_stats(void)
{
    struct tier_stats sum = {0};
    for (uint32_t i = 0; i < node.shards; i++) {
        const uint64_t *from = (const uint64_t *)tier_stats(offload_of(node.workers[i])->tier);
        for (size_t k = 0; k < sizeof sum / sizeof *from; k++)
            ((uint64_t *)&sum)[k] += stat_get(&from[k]);
    }
    return sum;
}

void offload_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "offload_enabled", tier_settings.enabled);
    if (!tier_settings.in_use) return;
    struct tier_stats s = sum_stats();
    uint64_t memory_hits = 0, disk_hits = 0, write_waits = 0;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct offload *o = offload_of(node.workers[i]);
        memory_hits += stat_get(&o->memory_hits);
        disk_hits += stat_get(&o->disk_hits);
        write_waits += stat_get(&o->write_waits);
    }
    info_u64(w, "offload_disk_full", tier_disk_is_full());
    info_u64(w, "offload_direct_io", s.direct_files == node.shards);
    info_u64(w, "offload_cold_keys", s.cold_keys);
    info_u64(w, "offload_live_bytes", s.live_bytes);
    info_u64(w, "offload_file_bytes", s.file_bytes);
    info_u64(w, "offload_memory_hits", memory_hits);
    info_u64(w, "offload_disk_hits", disk_hits);
    info_u64(w, "offload_spills", s.spills);
    info_u64(w, "offload_loads", s.loads);
    info_u64(w, "offload_blocking_loads", s.blocking_loads);
    info_u64(w, "offload_snapshot_values", s.saved);
    info_u64(w, "offload_write_waits", write_waits);
    info_u64(w, "offload_reads", s.reads);
    info_u64(w, "offload_read_bytes", s.read_bytes);
    info_u64(w, "offload_spilled_bytes", s.spilled_bytes);
    info_u64(w, "offload_written_bytes", s.written_bytes);
    info_u64(w, "offload_write_errors", s.write_errors);
    info_u64(w, "offload_compactions", s.compactions);
    info_f2(w, "offload_write_amplification",
            s.spilled_bytes == 0 ? 0 : (double)s.written_bytes / (double)s.spilled_bytes);
}
