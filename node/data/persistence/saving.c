/* node/data/persistence/saving.c: one atomic pointer names the running snapshot. Worker 0 claims it,
 * waits until no transaction is in flight, and begins the snapshot under the barrier. */
#include "node/data/persistence/saving.h"

#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"

static const struct saving *_Atomic now;
static _Atomic int64_t begin_ms;
static atomic_bool awaited;

static void pause_and_begin(struct worker *w)
{
    const struct saving *s = atomic_load(&now);
    enum rc rc = RC_CLOSED;
    if (barrier_begin(w)) {
        rc = s->begin(w);
        barrier_end();
    }
    if (rc != RC_OK) s->failed(rc);
}

bool saving_begin(struct worker *w, const struct saving *s)
{
    const struct saving *none = NULL;
    assert(w->index == 0);
    if (!atomic_compare_exchange_strong(&now, &none, s)) {
        if (none != s) saving_await();
        return false;
    }
    atomic_store(&awaited, false);
    atomic_store(&begin_ms, (int64_t)clock_now_ms());
    worker_later(w, pause_and_begin);
    return true;
}

void saving_await(void)
{
    atomic_store(&awaited, true);
}

bool saving_is_awaited(void)
{
    return atomic_load(&awaited);
}

void saving_over(void)
{
    atomic_store(&now, NULL);
}

const struct saving *saving_now(void)
{
    return atomic_load(&now);
}

int64_t saving_ms(const struct saving *s)
{
    return saving_now() == s ? (int64_t)clock_now_ms() - atomic_load(&begin_ms) : -1;
}
