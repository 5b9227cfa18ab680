/* Measures a thread's allocations by its own counters (mem.c), so allocating costs nothing more. */
#include "shard/base/memory/allowance.h"

#include "shard/base/assert.h"
#include "shard/base/mem_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"

#define STEP_BYTES (64 << 10)
#define UNCLAIMED_BYTES (512u << 10)
#define FREE_EFFECTS_BYTES (256 << 10)
#define LOAD_COPIES 4u /* What is read, the value, its effect, and the backlog for replicas. */

static _Thread_local struct allowance {
    allowance_judge *judge;
    void *ctx;
    int64_t began, judged;
    size_t claimed;
    bool is_spent, lacks_memory;
} current;
static _Atomic size_t all_claimed;

void allowance_begin(allowance_judge *judge, void *ctx)
{
    assert(current.judge == NULL);
    current = (struct allowance){.judge = judge, .ctx = ctx, .began = mem_thread_bytes()};
}

bool allowance_is_spent(void)
{
    if (current.judge == NULL || current.is_spent) return current.is_spent;
    int64_t grown = mem_thread_bytes() - current.began;
    if (likely(grown - current.judged < STEP_BYTES)) return false;
    current.judged = grown;
    return current.is_spent = !current.judge(current.ctx, grown);
}

bool allowance_refuses(size_t more)
{
    if (current.judge == NULL || current.is_spent) return current.is_spent;
    return current.is_spent =
               !current.judge(current.ctx, mem_thread_bytes() - current.began + (int64_t)more);
}

bool allowance_has_copies(size_t copies, size_t bytes)
{
    if (likely(bytes <= UNCLAIMED_BYTES) || current.judge == NULL) return true;
    all_claimed += copies * bytes - current.claimed;
    current.claimed = copies * bytes;
    current.lacks_memory = !headroom_has(all_claimed);
    bool has = !current.lacks_memory || !allowance_refuses(current.claimed);
    current.lacks_memory = false;
    return has;
}

bool allowance_lacks_memory(void)
{
    return current.lacks_memory;
}

int64_t allowance_end(void)
{
    if (unlikely(current.claimed > 0)) all_claimed -= current.claimed;
    current.judge = NULL;
    current.is_spent = false;
    return mem_thread_bytes() - current.began;
}

static bool may_query_grow(void *ctx, int64_t grown)
{
    (void)ctx;
    bool may = grown < (int64_t)WORK_STEP_BYTES || account_takes_work(account_payer(), 0);
    if (!may) memory_budget.refusals++;
    return may;
}

void allowance_begin_query(void)
{
    allowance_begin(may_query_grow, NULL);
}

/* ---- The effects of a transaction */

static _Thread_local struct {
    uint32_t depth;
    int64_t began, judged, judged_for_loads;
} effects;

void allowance_begin_effects(void)
{
    if (effects.depth++ > 0) return;
    effects.began = mem_thread_bytes();
    effects.judged = effects.judged_for_loads = FREE_EFFECTS_BYTES;
}

void allowance_end_effects(void)
{
    assert(effects.depth > 0);
    effects.depth--;
}

/* A charged block is a size class larger. */
void allowance_excuse_buffer(size_t old_bytes, size_t bytes)
{
    effects.began += (int64_t)(mem_good_size(bytes + 1) - mem_good_size(old_bytes + 1));
}

bool allowance_takes_effects(uint64_t tenant)
{
    int64_t grown = effects.depth > 0 ? mem_thread_bytes() - effects.began : 0;
    if (likely(grown <= effects.judged)) return true;
    int64_t limit = (int64_t)account_limit(tenant);
    if ((limit != 0 && grown / ACCOUNT_STOP_LIMITS >= limit) || headroom_is_gone()) return false;
    effects.judged = grown + STEP_BYTES;
    return true;
}

/* What is loaded stays until the work ends, so it must keep out of the last sixteenth of the process, where
 * the writes of all workspaces stop. */
bool allowance_takes_loads(uint64_t tenant)
{
    if (tenant == 0) return allowance_takes_effects(0);
    int64_t grown = effects.depth > 0 ? mem_thread_bytes() - effects.began : 0;
    if (likely(grown <= effects.judged_for_loads)) return true;
    uint64_t step = (uint64_t)(grown - effects.judged_for_loads);
    if (!allowance_takes_effects(tenant) ||
        !account_takes_work(tenant, min_u64(step, headroom_reserve())) ||
        !headroom_fits_pages(min_u64(LOAD_COPIES * step, headroom_reserve())))
        return false;
    effects.judged_for_loads = grown + STEP_BYTES;
    return true;
}
