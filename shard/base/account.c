/* The accounts lie in a fixed table, so that a block can outlive its workspace. An entry is reused
 * once it has no quota and no blocks. */
#include "shard/base/account.h"

#include <pthread.h>
#include <stdlib.h>

#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/base/mem_priv.h"

#define ACCOUNTS 32768u
#define PROBES 32u
#define EXHAUSTED_LIMITS 4
#define OVERRUN_LIMITS 6
#define FLOODED_LIMITS 8
#define FREE_BYTES (2 << 20)
#define LEAST_FREE_BYTES (384 << 10)
#define HEAVY_MAX 32u
#define FEW_HEAVY 4u
#define MODEST_PARTS 64
#define STEP_BYTES (256 << 10)

static struct account {
    _Atomic uint64_t tenant, quota;
    _Atomic int64_t bytes;
    /* The workspace's use when it was last compared with the process's headroom, their sum, and
     * the working memory of all others. */
    _Atomic int64_t used_then, room, others;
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

uint64_t account_limit(uint64_t tenant)
{
    uint64_t quota = account_quota(tenant);
    return quota == 0 || quota > ACCOUNT_LIMIT_MIN_BYTES ? quota : ACCOUNT_LIMIT_MIN_BYTES;
}

/* Workspaces leave a reserve, and stop short of the ceiling at which writes are refused. */
static double free_bytes(void)
{
    uint64_t reserve = headroom_reserve(), above = memory_budget.process_bytes / 16 + reserve / 2;
    return (double)headroom_left() - (double)(reserve > above ? reserve : above);
}

/* A workspace finds the room smaller by the working memory of all others, so any number of them
 * leave half of it. That half is for modest needs. A workspace gets less of it the more the others
 * have, down to a fixed part of the process's memory. The steps beyond exhaustion stay apart, so
 * that requests wait before those under way are refused. */
static bool fits_room(const struct account *a, double wanted, double limits)
{
    double room = (double)a->room, others = (double)a->others;
    double part = ((limits < 1 ? limits : 1) + 4) / 24;
    if (wanted <= (limits + 4) / 24 * (room - others)) return true;
    if (limits > EXHAUSTED_LIMITS) wanted *= EXHAUSTED_LIMITS / limits;
    return wanted <= part * room && (wanted <= (double)memory_budget.process_bytes / MODEST_PARTS ||
                                     wanted * (room + others) <= part * room * room);
}

/* The room is what the workspace could take before the process is full. Reading the headroom is
 * costly, so a yes holds until the use has moved. */
static bool is_within_room(struct account *a, int64_t used, double wanted, double limits)
{
    if (llabs(used - a->used_then) < STEP_BYTES && wanted < (double)(used + STEP_BYTES) &&
        fits_room(a, wanted, limits))
        return true;
    double room = (double)used + free_bytes();
    int64_t others = (int64_t)budget_use().work - a->bytes;
    a->room = room < 0x1p62 ? (int64_t)room : INT64_MAX;
    a->others = others > 0 ? others : 0;
    a->used_then = used;
    return fits_room(a, wanted, limits);
}

/* Returns how many workspaces take more than the least grant, with `a`, which is remembered. */
static uint32_t count_heavy(struct account *a)
{
    static struct account *_Atomic heavy[HEAVY_MAX];
    uint32_t count = 1, own = HEAVY_MAX, unused = HEAVY_MAX;
    for (uint32_t i = 0; i < HEAVY_MAX; i++) {
        const struct account *other = heavy[i];
        if (other == a)
            own = i;
        else if (other != NULL && other->bytes > LEAST_FREE_BYTES)
            count++;
        else
            unused = i;
    }
    if (own == HEAVY_MAX && unused < HEAVY_MAX) heavy[unused] = a;
    return count;
}

/* Returns what a workspace gets whatever its room. Many such grants would take the last of the
 * process's memory, so they then shrink with the reserve. */
static double granted_bytes(struct account *a)
{
    double reserve = (double)headroom_reserve(), left = (double)headroom_lately();
    if (likely(left >= 2 * reserve) || count_heavy(a) <= FEW_HEAVY || left >= reserve)
        return FREE_BYTES;
    double bytes = FREE_BYTES * left / (reserve + 1);
    return bytes > LEAST_FREE_BYTES ? bytes : LEAST_FREE_BYTES;
}

/* Returns true if the workspace stays within so many times its limit with `more` bytes. Its part of
 * the room rises evenly from about a fifth at one limit to a half at eight. */
static bool is_within(uint64_t tenant, int64_t more, double limits)
{
    struct account *a = find(tenant);
    if (a == NULL || a->quota == 0) return true;
    int64_t used = a->bytes - budget__held_by(tenant);
    double wanted = (double)used + (double)more;
    if (likely(wanted <= LEAST_FREE_BYTES)) return true;
    double granted = granted_bytes(a);
    /* The steps beyond exhaustion stay apart in a full process too. */
    if (wanted <= granted || wanted <= granted * limits / EXHAUSTED_LIMITS) return true;
    return wanted <= limits * (double)account_limit(tenant) &&
           is_within_room(a, used, wanted, limits);
}

bool account_has_room(uint64_t tenant, int64_t more)
{
    return is_within(tenant, more, 1);
}

bool account_has_spare(uint64_t tenant)
{
    return is_within(tenant, 0, 0.5);
}

bool account_is_exhausted(uint64_t tenant)
{
    return account_would_exhaust(tenant, 0);
}

bool account_would_exhaust(uint64_t tenant, size_t more)
{
    return !is_within(tenant, (int64_t)more, EXHAUSTED_LIMITS);
}

bool account_takes_work(uint64_t tenant, size_t more)
{
    return !account_would_exhaust(tenant, more) && headroom_has(more + headroom_reserve() / 4);
}

bool account_is_overrun(uint64_t tenant)
{
    return !is_within(tenant, 0, OVERRUN_LIMITS);
}

bool account_is_flooded(uint64_t tenant)
{
    return !is_within(tenant, 0, FLOODED_LIMITS);
}
