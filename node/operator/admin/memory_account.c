/* node/operator/admin/memory_account.c: breaks down the resident memory of the process, and tracks how
 * much the kernel allows it. Any worker may read the breakdown. Worker 0 checks the limits once
 * a second, since they can change while the node runs. */
#include "engines/engines.h"
#include "engines/search/aggregate/cursors.h"
#include "node/core/conn_memory.h"
#include "node/core/worker.h"
#include "node/operator/admin/memory.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/exec/compaction.h"
#include "shard/exec/engines.h"

/* Subtracts up to `wanted` bytes from *left, and returns how many it took. */
static uint64_t take(uint64_t *left, uint64_t wanted)
{
    uint64_t taken = wanted < *left ? wanted : *left;
    *left -= taken;
    return taken;
}

static uint64_t engine_bytes(const char *name)
{
    uint64_t bytes = 0;
    for (const struct engine *const *e = engines; *e != NULL; e++)
        for (uint32_t i = 0; i < node.shards && strcmp((*e)->name, name) == 0; i++)
            bytes += (*e)->memory(engine_state_on(&node.workers[i]->shard, *e));
    return bytes;
}

/* Breaks resident memory down by kind. A large buffer becomes resident only as it is touched, so
 * more may be allocated than is resident. The kinds are therefore served in the order below, and
 * the last ones get what is left. */
void memory_account_read(struct memory_account *out)
{
    struct pages pages = headroom_read_pages();
    uint64_t left = pages.resident, of_engines = mem_live_bytes(MEM_ENGINE);
    uint64_t indexes = take(&of_engines, engine_bytes("search")),
             history = take(&of_engines, engine_bytes("temporal"));
    *out = (struct memory_account){
        pages.resident,
        {{"program", pages.of_files},
         {"data", mem_live_bytes(MEM_DATA)},
         {"tables", mem_live_bytes(MEM_TABLE)},
         {"indexes", indexes},
         {"history", history},
         {"engines", of_engines},
         {"scripts", mem_live_bytes(MEM_SCRIPT)},
         {"work", mem_live_bytes(MEM_EXEC)},
         {"connections", mem_live_bytes(MEM_CONN) + mem_live_bytes(MEM_REPLY)},
         {"system", mem_live_bytes(MEM_BASE) + mem_live_bytes(MEM_RT) + mem_live_bytes(MEM_NODE) +
                        mem_live_bytes(MEM_CLUSTER) + mem_live_bytes(MEM_RAFT)},
         {"wal", mem_live_bytes(MEM_JOURNAL)},
         {"fragmentation", UINT64_MAX}}};
    for (uint32_t i = 0; i < MEMORY_KINDS; i++)
        out->kinds[i].bytes = take(&left, out->kinds[i].bytes);
}

/* ---- Watching the memory limits that the kernel imposes */

/* Decides whether writes are refused when seven eighths of the container's memory are
 * resident. The rest is for replies, queries and the kernel. */
static void look_at_limits(int64_t now_ms)
{
    static bool warned;
    uint64_t granted = process_memory_bytes(now_ms), max = node.shared.maxmemory;
    headroom_set_limit(granted);
    uint64_t limit = memory_budget.process_bytes;
    int64_t left = headroom_below_ceiling();
    bool applies = granted < machine_memory_bytes() && (max == 0 || max >= limit);
    headroom_has_ceiling = applies;
    if (applies && left < 0 && !warned)
        log_warning("memory",
                    "writes are refused: the process is near its limit of %llu{limit_mib} MiB. "
                    "Delete keys, "
                    "raise the limit, or set maxmemory below it with a policy that evicts",
                    (unsigned long long)limit >> 20);
    warned = applies && left < (warned ? (int64_t)limit / 8 : 0);
}

static bool init(void)
{
    look_at_limits(clock_wall_us(&clock_real) / 1000);
    return true;
}

static void cron(struct worker *w, int64_t now_ms)
{
    compaction_poll(&w->shard);
    if (w->index != 0) return;
    look_at_limits(now_ms);
    search_sweep_cursors();
}

const struct worker_module memory_module = {.init = init, .cron = cron};
