/* The budget for work in progress. Workspaces are counted by the hash of their prefix, so a counter needs no owner and outlives its
 * workspace. As in a count-min sketch, each has a counter in several rows, and the lowest one applies. */
#include "shard/base/budget.h"

#include "shard/base/account.h"
#include "shard/base/allowance.h"
#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/hash.h"
#include "shard/base/headroom.h"
#include "shard/base/mem_priv.h"
#include "shard/base/minmax.h"
#include "shard/base/planted.h"
#include "shard/base/scope.h"

#define ROWS 3u
#define ROW_BITS 13u
#define LIMIT_MIN_BYTES (8u << 20)
#define OWN_BYTES (1u << 20)
#define IDLE_QUARTERS 3u
#define WRITE_REPLY_LIMITS 4
#define RESTING_BYTES_MAX (1u << 20)
#define RESTING_SHARD_BYTES_MAX (256u << 10)
#define WORK_TAGS (1u << MEM_CONN | 1u << MEM_REPLY | 1u << MEM_EXEC | 1u << MEM_SCRIPT)
/* Evicting keys would free none of these. */
#define UNCOUNTED_TAGS (1u << MEM_JOURNAL | 1u << MEM_RAFT | 1u << MEM_CLUSTER)

struct budget memory_budget;
static _Atomic int64_t held_by_tenants[ROWS][1u << ROW_BITS];
static _Atomic int64_t idle_held; /* The part of memory_budget.held that may stay idle. */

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

/* ---- workspaces */

static uint64_t tenant_of(struct bytes scope)
{
    return scope.len == 0 ? 0 : hash_bytes(scope) | UINT64_C(1) << 63;
}

void budget_set_quota(struct bytes scope, uint64_t bytes)
{
    account_set_quota(tenant_of(scope), bytes);
}

static _Atomic int64_t *counter_of(uint64_t tenant, uint32_t row)
{
    return &held_by_tenants[row][(tenant >> row * ROW_BITS) % (1u << ROW_BITS)];
}

int64_t budget__held_by(uint64_t tenant)
{
    int64_t least = *counter_of(tenant, 0);
    for (uint32_t row = 1; row < ROWS && least > 0; row++)
        least = min_i64(least, *counter_of(tenant, row));
    return least;
}

static bool tenant_has_room(uint64_t tenant, size_t more, uint64_t node_limit)
{
    uint64_t limit = node_limit / 2, quota = account_quota(tenant);
    if (quota != 0) limit = min_u64(limit, max_u64(quota, ACCOUNT_LIMIT_MIN_BYTES));
    return (uint64_t)budget__held_by(tenant) + more <= limit;
}

bool budget_takes_growth(uint64_t tenant, uint32_t times)
{
    int64_t held = budget__held_by(tenant);
    return held <= 0 || tenant_has_room(tenant, times * (size_t)held, budget_limit(budget_use()));
}

/* Returns what all work holds, for a comparison with `most`. The budget may have shrunk since a
 * workspace left its TXNs open, so they count for no more than they could take now. */
static uint64_t held_within(uint64_t most)
{
    int64_t idle = idle_held,
            excess = idle - (int64_t)min_u64((uint64_t)idle, most / 4 * IDLE_QUARTERS);
    int64_t held = memory_budget.held - excess;
    return held > 0 ? (uint64_t)held : 0;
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
    uint64_t process = memory_budget.process_bytes, limit = budget_limit(use),
             quota = account_quota(tenant);
    bool is_of_data = bytes <= 2 * (quota != 0 ? min_u64(quota, use.lasting) : use.lasting);
    bool has_room = held_within(limit) + 2 * bytes <= limit &&
                    (tenant == 0 || tenant_has_room(tenant, bytes, limit));
    bool takes = (is_of_data || has_room) &&
                 (process == 0 || use.lasting + use.work + buffer_bytes / 2 <= process / 16 * 15) &&
                 (tenant == 0 || headroom_has(buffer_bytes / 2 + bytes + headroom_reserve() / 4) ||
                  account_is_modest(tenant, bytes));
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
    bool takes = (limit == 0 || bytes / WRITE_REPLY_LIMITS <= limit) && headroom_has(2 * bytes);
    memory_budget.refusals += !takes;
    return takes;
}

/* ---- The memory of one piece of work */

struct work_memory work_memory_for(struct bytes name)
{
    return (struct work_memory){.tenant = tenant_of(scope_of(name))};
}

static void hold(struct work_memory *m, size_t bytes)
{
    for (uint32_t row = 0; row < ROWS && m->tenant != 0; row++)
        *counter_of(m->tenant, row) += (int64_t)bytes - (int64_t)m->held;
    memory_budget.held += (int64_t)bytes - (int64_t)m->held;
    m->held = bytes;
    account__note_held(m->tenant);
}

/* Raises the memory that `m` holds to `bytes`. Fails if all work on the node together would then
 * hold more than `most`. */
static bool grow(struct work_memory *m, size_t bytes, uint64_t most, uint64_t limit)
{
    uint64_t more = bytes - m->held;
    if (bytes > PTRDIFF_MAX || held_within(most) + more > most ||
        (m->tenant != 0 && !tenant_has_room(m->tenant, more, limit))) {
        memory_budget.refusals++;
        return false;
    }
    hold(m, bytes);
    return true;
}

/* The budget knows nothing of connections and the WAL. So the requests of a workspace share half
 * of its grant, and beyond it they leave half of the process's reserve. */
static bool would_crowd_process(const struct work_memory *m, size_t more)
{
    return m->tenant != 0 && more <= PTRDIFF_MAX &&
           (uint64_t)budget__held_by(m->tenant) + more > account_grant(m->tenant) / 2 &&
           !headroom_has(more + headroom_reserve() / 2);
}

/* Work that may stay idle for long leaves half of the budget to the requests that run. */
bool work_memory_keep(struct work_memory *m, size_t bytes)
{
    uint64_t limit = budget_limit(budget_use());
    if (bytes <= m->held) hold(m, bytes);
    bool crowds = bytes > m->held && would_crowd_process(m, bytes - m->held);
    return grow(m, bytes, crowds ? 0 : limit / 2, limit);
}

/* Small decreases are not returned to the budget, so work whose size fluctuates need not ask again.
 * A request always gets its first megabyte, even if other requests have used up the budget. */
bool work_memory_change(struct work_memory *m, size_t bytes)
{
    if (bytes <= m->held) {
        if (m->held - bytes >= WORK_STEP_BYTES) hold(m, bytes);
        return true;
    }
    uint64_t limit = budget_limit(budget_use());
    /* Memory that earlier work has freed is still resident, and another thread's heap cannot reuse
     * it. */
    if ((uint64_t)memory_budget.held + bytes - m->held > limit / 8) mem_release_soon();
    if (would_crowd_process(m, bytes - m->held)) return grow(m, bytes, 0, limit);
    if (bytes <= OWN_BYTES) return grow(m, bytes, UINT64_MAX, limit);
    /* Connections and the WAL may have taken what the budget has left. */
    return grow(m, bytes, bytes <= limit && headroom_has(bytes - m->held) ? limit : 0, limit);
}

void work_memory_release(struct work_memory *m)
{
    if (m->held != 0) hold(m, 0);
}

/* ---- The open TXNs and AS_OF views of workspaces */

bool work_memory_change_idle(struct work_memory *m, size_t bytes)
{
    size_t was = m->held, more = bytes > was ? bytes - was : 0;
    if (more > 0 && (uint64_t)budget__held_by(m->tenant) + more > account_grant(m->tenant) / 2 &&
        (uint64_t)idle_held + more > budget_limit(budget_use()) / 4 * IDLE_QUARTERS) {
        memory_budget.refusals++;
        return false;
    }
    bool fits = work_memory_change(m, bytes);
    idle_held += (int64_t)m->held - (int64_t)was;
    return fits;
}

void work_memory_release_idle(struct work_memory *m)
{
    if (m->tenant != 0) idle_held -= (int64_t)m->held;
    work_memory_release(m);
}
