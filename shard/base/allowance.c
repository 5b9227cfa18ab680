/* Measures a thread's allocations by its own counters (mem.c), so allocating costs nothing more. */
#include "shard/base/allowance.h"

#include "shard/base/assert.h"
#include "shard/base/mem_priv.h"

#define STEP_BYTES (64 << 10)

static _Thread_local struct allowance {
    allowance_judge *judge;
    void *ctx;
    int64_t began, judged;
    bool is_spent;
} current;

static int64_t thread_bytes(void)
{
    int64_t sum = 0;
    for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
        sum += atomic_load_explicit(&mem__self.live[i], memory_order_relaxed);
    return sum;
}

void allowance_begin(allowance_judge *judge, void *ctx)
{
    assert(current.judge == NULL);
    current = (struct allowance){.judge = judge, .ctx = ctx, .began = thread_bytes()};
}

bool allowance_is_spent(void)
{
    if (current.judge == NULL || current.is_spent) return current.is_spent;
    int64_t grown = thread_bytes() - current.began;
    if (likely(grown - current.judged < STEP_BYTES)) return false;
    current.judged = grown;
    return current.is_spent = !current.judge(current.ctx, grown);
}

int64_t allowance_end(void)
{
    current.judge = NULL;
    current.is_spent = false;
    return thread_bytes() - current.began;
}
