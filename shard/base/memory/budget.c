/* Reads the allocator's counters, so nothing here is for each request. */
#include "shard/base/memory/budget.h"

#include "shard/base/mem_priv.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/planted.h"

#define LIMIT_MIN_BYTES (8u << 20)
#define RESTING_BYTES_MAX (1u << 20)
#define RESTING_SHARD_BYTES_MAX (256u << 10)
#define WORK_TAGS (1u << MEM_CONN | 1u << MEM_REPLY | 1u << MEM_EXEC | 1u << MEM_SCRIPT)
/* Evicting keys would free none of these. */
#define UNCOUNTED_TAGS (1u << MEM_JOURNAL | 1u << MEM_RAFT | 1u << MEM_CLUSTER)

struct budget memory_budget;

struct memory_use budget_use(void)
{
    int64_t live[MEM__LIVE_COUNTERS], work = memory_budget.lasting_as_work,
                                      excess = memory_budget.excess;
    int64_t aside = mem__read_live(live);
    /* Another thread may have finished or freed a value meanwhile. */
    work = max_i64(work, memory_budget.lasting_as_work) + aside;
    excess += min_i64(memory_budget.keys_excess, (int64_t)(memory_budget.maxmemory / 16));
    if (unlikely(excess > 0))
        work += (int64_t)min_u64((uint64_t)excess, memory_budget.maxmemory / 8);
    int64_t lasting = -work;
    for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
        if (!(UNCOUNTED_TAGS >> i & 1)) *(WORK_TAGS >> i & 1 ? &work : &lasting) += live[i];
    return (struct memory_use){.lasting = lasting > 0 ? (uint64_t)lasting : 0,
                               .work = work > 0 ? (uint64_t)work : 0};
}

uint64_t budget_resting_work(struct memory_use use, uint32_t shards)
{
    return min_u64(use.work, RESTING_BYTES_MAX + (uint64_t)shards * RESTING_SHARD_BYTES_MAX);
}

/* Returns the size of the work budget: maxmemory-work if it is set. Otherwise it is a sixteenth of
 * maxmemory, plus whatever the data leave free below maxmemory, and the process's memory limit
 * bounds it in a similar way. */
uint64_t budget_limit(struct memory_use use)
{
    uint64_t max = memory_budget.maxmemory, process = memory_budget.process_bytes,
             limit = UINT64_MAX;
    if (memory_budget.work_max != 0) return memory_budget.work_max;
    if (max != 0) limit = max / 16 + (max - min_u64(use.lasting, max));
    if (process != 0) {
        uint64_t top = process / 100 * 85;
        limit = min_u64(
            limit, min_u64(process / 4, max_u64(process / 32, top - min_u64(use.lasting, top))));
    }
    return max_u64(limit, LIMIT_MIN_BYTES);
}

/* A large block is plausible if it could hold a copy of the data or of a request, plus what the
 * work budget can admit. Twice that is allowed, because buffers grow by doubling. */
bool budget__explains(size_t old_bytes, size_t bytes)
{
    struct memory_use use = budget_use();
    uint64_t live = use.lasting + use.work, others = live - min_u64(live, old_bytes);
    return bytes / 2 <= others || bytes / 2 - others <= budget_limit(use);
}

void budget_count_as_work(int64_t bytes)
{
    if (bytes == 0) return;
    memory_budget.lasting_as_work += bytes;
    mem__note_as_work(bytes);
}

/* ---- replies */

_Thread_local uint64_t budget_reply_tenant;
_Thread_local size_t budget_earlier_replies;
_Thread_local const struct reply *budget_reply_of_write;

/* A reply may be copied once before it is sent, so its size counts twice. */
bool budget_takes_reply(size_t bytes, size_t buffer_bytes)
{
    struct memory_use use = budget_use();
    uint64_t tenant = budget_reply_tenant != 0 ? budget_reply_tenant : account_payer();
    uint64_t process = memory_budget.process_bytes, quota = account_quota(tenant);
    bool is_of_data = bytes <= 2 * (quota != 0 ? min_u64(quota, use.lasting) : use.lasting);
    bool has_room = (uint64_t)work_memory_held() + 2 * bytes <= budget_limit(use) &&
                    (quota == 0 || bytes <= account_limit(tenant));
    bool takes = (is_of_data || has_room) &&
                 (process == 0 || use.lasting + use.work + buffer_bytes / 2 <= process / 16 * 15) &&
                 (tenant == 0 || headroom_has(buffer_bytes / 2 + bytes));
    memory_budget.refusals += !takes;
    return takes || planted(REPLIES_FREE);
}

uint64_t budget_reply_edge(void)
{
    return 2 * account_quota(budget_reply_tenant != 0 ? budget_reply_tenant : account_payer());
}

bool budget_takes_reply_of_write(size_t bytes)
{
    uint64_t limit = account_limit(budget_reply_tenant);
    bool takes = (limit == 0 || bytes / ACCOUNT_STOP_LIMITS <= limit) && headroom_has(2 * bytes);
    memory_budget.refusals += !takes;
    return takes;
}
