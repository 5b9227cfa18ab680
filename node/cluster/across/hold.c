/* node/cluster/across/hold.c: holds new commits back while a CDC slot of the cluster begins. Unlike CLIENT
 * PAUSE, it lets all other writes through. Any thread may call these functions. */
#include "node/cluster/across/across_priv.h"

#define HOLD_MS 3000u /* A hold ends by itself, in case its coordinator is gone. */

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static uint64_t holder;
static _Atomic uint64_t until_ms;

bool across_is_held(void)
{
    uint64_t end_ms = until_ms;
    return unlikely(end_ms != 0) && clock_now_ms() < end_ms;
}

bool across_hold(uint64_t token)
{
    (void)pthread_mutex_lock(&lock);
    bool is_free = holder != token && !across_is_held();
    if (is_free) holder = token;
    if (is_free) until_ms = clock_now_ms() + HOLD_MS;
    bool holds = holder == token && across_is_held();
    (void)pthread_mutex_unlock(&lock);
    return holds;
}

bool across_release(uint64_t token)
{
    (void)pthread_mutex_lock(&lock);
    bool has_held = holder == token && across_is_held();
    if (holder == token) until_ms = 0;
    (void)pthread_mutex_unlock(&lock);
    return has_held;
}
