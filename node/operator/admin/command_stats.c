/* node/operator/admin/command_stats.c: the Commandstats and Errorstats sections of INFO. The calling
 * thread sums the counters of all shards in place. */
#include <stdio.h>

#include "node/core/commands.h"
#include "node/operator/admin/info.h"
#include "node/operator/admin/slowlog.h"
#include "shard/exec/errors.h"

void commandstats_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    for (uint32_t id = 0; id < commands_count(); id++) {
        struct shard_cmd_stats s = {.calls = 0};
        for (uint32_t i = 0; i < node.shards; i++) {
            const struct shard_cmd_stats *one = &node.workers[i]->shard.cmd_stats[id];
            s.calls += stat_get(&one->calls);
            s.ticks += stat_get(&one->ticks);
            s.rejected += stat_get(&one->rejected);
            s.failed += stat_get(&one->failed);
        }
        if (s.calls == 0 && s.rejected == 0) continue;
        char name[80], slow[128] = "";
        struct slowlog_totals l = slowlog_totals_of(id);
        if (l.count > 0)
            (void)snprintf(slow, sizeof slow,
                           ",slowlog_count=%llu,slowlog_time_ms_sum=%.2f,slowlog_time_ms_max=%.2f",
                           (unsigned long long)l.count, (double)l.sum_us / 1000,
                           (double)l.max_us / 1000);
        double usec = (double)clock_ticks_to_ns(s.ticks) / 1000;
        (void)snprintf(name, sizeof name, "cmdstat_%s", commands_full_name(commands_by_id(id)));
        info_fmt(w, name,
                 "calls=%llu,usec=%.0f,usec_per_call=%.2f,rejected_calls=%llu,failed_calls=%llu%s",
                 (unsigned long long)s.calls, usec, s.calls > 0 ? usec / (double)s.calls : 0.0,
                 (unsigned long long)s.rejected, (unsigned long long)s.failed, slow);
    }
}

static void add_errors(struct shard_error_count *all, const struct shard *s)
{
    uint32_t used = atomic_load_explicit(&s->errors_used, memory_order_acquire);
    for (uint32_t k = 0; k < used; k++) {
        const struct shard_error_count *e = &s->errors[k];
        uint64_t count = stat_get(&e->count);
        if (count == 0) continue;
        uint32_t at = 0;
        while (at < CORE_ERRORS_MAX - 1 && all[at].count > 0 &&
               strcmp(all[at].prefix, e->prefix) != 0)
            at++;
        if (all[at].count == 0 && at >= CORE_ERRORS_MAX - ERRORS_WATCHED &&
            !error_is_watched(bytes_of(e->prefix)))
            continue;
        if (all[at].count == 0) memcpy(all[at].prefix, e->prefix, sizeof e->prefix);
        all[at].count += count;
    }
}

void errorstats_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    struct shard_error_count all[CORE_ERRORS_MAX] = {{.count = 0}};
    for (uint32_t i = 0; i < node.shards; i++)
        add_errors(all, &node.workers[i]->shard);
    for (uint32_t k = 0; k < CORE_ERRORS_MAX && all[k].count > 0; k++) {
        char name[40];
        (void)snprintf(name, sizeof name, "errorstat_%s", all[k].prefix);
        info_fmt(w, name, "count=%llu", (unsigned long long)all[k].count);
    }
}
