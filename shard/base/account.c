/* The accounts lie in a fixed table, so that a block can outlive its workspace. An entry is reused
 * once it has no quota and no blocks. */
#include "shard/base/account.h"

#include <pthread.h>

#include "shard/base/budget.h"
#include "shard/base/mem_priv.h"

#define ACCOUNTS 32768u
#define PROBES 32u
#define EXHAUSTED_LIMITS 4
#define OVERRUN_LIMITS 6
#define FLOODED_LIMITS 8

static struct account {
    _Atomic uint64_t tenant, quota;
    _Atomic int64_t bytes;
} accounts[ACCOUNTS];
static pthread_mutex_t opening = PTHREAD_MUTEX_INITIALIZER;

_Thread_local uint64_t account__payer;
_Atomic bool account__is_in_use;

static struct account *find(uint64_t tenant)
{
    for (uint32_t i = 0; i < PROBES && tenant != 0; i++) {
        struct account *a = &accounts[(tenant + i) % ACCOUNTS];
        if (a->tenant == tenant) return a;
        if (a->tenant == 0) break;
    }
    return NULL;
}

static struct account *open_account(uint64_t tenant)
{
    account__is_in_use = true;
    for (uint32_t i = 0; i < PROBES; i++) {
        struct account *a = &accounts[(tenant + i) % ACCOUNTS];
        if (a->quota != 0 || a->bytes != 0) continue;
        a->tenant = tenant;
        return a;
    }
    return NULL;
}

void account_set_quota(uint64_t tenant, uint64_t bytes)
{
    pthread_mutex_lock(&opening);
    struct account *a = find(tenant);
    if (a == NULL && bytes != 0) a = open_account(tenant);
    if (a != NULL) a->quota = bytes;
    pthread_mutex_unlock(&opening);
}

uint64_t account_quota(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? a->quota : 0;
}

_Atomic int64_t *account__counter(uint64_t tenant)
{
    struct account *a = find(tenant);
    return a != NULL && a->quota != 0 ? &a->bytes : NULL;
}

/* Returns the part of its limit that the workspace would use with `more` bytes. */
static double fill(uint64_t tenant, int64_t more)
{
    const struct account *a = find(tenant);
    uint64_t quota = a != NULL ? a->quota : 0;
    if (quota == 0) return 0;
    return (double)(a->bytes - budget__held_by(tenant) + more) /
           (double)(quota > ACCOUNT_LIMIT_MIN_BYTES ? quota : ACCOUNT_LIMIT_MIN_BYTES);
}

bool account_has_room(uint64_t tenant, int64_t more)
{
    return fill(tenant, more) <= 1;
}

bool account_has_spare(uint64_t tenant)
{
    return fill(tenant, 0) <= 0.5;
}

bool account_is_exhausted(uint64_t tenant)
{
    return fill(tenant, 0) > EXHAUSTED_LIMITS;
}

bool account_is_overrun(uint64_t tenant)
{
    return fill(tenant, 0) > OVERRUN_LIMITS;
}

bool account_is_flooded(uint64_t tenant)
{
    return fill(tenant, 0) > FLOODED_LIMITS;
}
