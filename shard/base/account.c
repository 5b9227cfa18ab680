/* The accounts lie in a fixed table, so that a block can outlive its workspace. An entry is reused
 * once it has no quota and no blocks. */
#include "shard/base/account.h"

#include <pthread.h>
#include <stdlib.h>

#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/base/mem_priv.h"
#include "shard/base/minmax.h"

#define ACCOUNTS 32768u
#define PROBES 32u
#define EXHAUSTED_LIMITS 4
#define OVERRUN_LIMITS 6
#define FLOODED_LIMITS 8
#define FREE_BYTES (2 << 20)
#define LEAST_FREE_BYTES (64 << 10)
#define LAST_FREE_BYTES (8 << 10)
#define MODEST_PARTS 64
#define HOARDER_PARTS 4
#define HOARDED_S 60u
#define CLOSED_S 5u
#define DRAINING_S 2u
#define GAP_PARTS_MAX 16
#define LAST_GAP_PARTS 256
#define WRITERS_PARTS 16
#define CROWD 64 /* So many busy workspaces can fill a process with their least grants. */
#define STEP_BYTES (256 << 10)

static struct account {
    _Atomic uint64_t tenant, quota;
    _Atomic int64_t bytes, names_bytes, waiting_bytes; /* The first includes the others. */
    /* The workspace's use when it was last compared with the process's headroom, their sum, and
     * the working memory of all others. */
    _Atomic int64_t used_then, room, others;
    /* The most that it has held, and the most of that which it has given back. */
    _Atomic int64_t peak, returned;
    atomic_bool is_heavy;             /* It holds more than LEAST_FREE_BYTES. */
    atomic_bool is_busy;              /* It holds more than LAST_FREE_BYTES. */
    _Atomic uint32_t marked_s[MARKS]; /* How much longer each mark lasts. */
    _Atomic uint32_t draining_s;      /* How much longer it is part of draining_count. */
} accounts[ACCOUNTS];
static _Atomic int32_t heavy_count, busy_count, draining_count;
static _Atomic int64_t all_names_bytes;
static _Atomic uint64_t all_weights;
static struct account nobodys;
static pthread_mutex_t opening = PTHREAD_MUTEX_INITIALIZER;

_Thread_local uint64_t account__payer;
_Atomic bool account__is_in_use;
_Atomic int64_t account_promised_bytes;
_Atomic uint32_t account_room_requests;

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
        a->peak = a->returned = 0;
        for (size_t mark = 0; mark < MARKS; mark++)
            a->marked_s[mark] = 0;
        return a;
    }
    return NULL;
}

static uint64_t weight_of(uint64_t quota)
{
    return min_u64(quota, FREE_BYTES);
}

void account_set_quota(uint64_t tenant, uint64_t bytes)
{
    pthread_mutex_lock(&opening);
    struct account *a = find(tenant);
    if (a == NULL && bytes != 0) a = open_account(tenant);
    if (a != NULL) all_weights += weight_of(bytes) - weight_of(atomic_exchange(&a->quota, bytes));
    pthread_mutex_unlock(&opening);
}

uint64_t account_quota(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? a->quota : 0;
}

struct account *account__of(uint64_t tenant)
{
    struct account *a = find(tenant);
    return a != NULL && a->quota != 0 ? a : NULL;
}

static bool holds_much(const struct account *a)
{
    return a->bytes > LEAST_FREE_BYTES || budget__held_by(a->tenant) > LEAST_FREE_BYTES;
}

void account__charge(struct account *a, int64_t bytes)
{
    if (a == NULL || a == &nobodys) return;
    int64_t now = atomic_fetch_add(&a->bytes, bytes) + bytes, peak = a->peak;
    if (bytes > 0) headroom_note_growth((size_t)bytes);
    if (now > peak) a->peak = now;
    if (peak - now > a->returned) a->returned = peak - now;
    for (bool is_heavy; (is_heavy = holds_much(a)) != a->is_heavy;)
        heavy_count += is_heavy - atomic_exchange(&a->is_heavy, is_heavy);
    for (bool is_busy; (is_busy = a->bytes > LAST_FREE_BYTES) != a->is_busy;)
        busy_count += is_busy - atomic_exchange(&a->is_busy, is_busy);
}

void account__count_names(struct account *a, int64_t bytes)
{
    a->names_bytes += bytes;
    all_names_bytes += bytes;
}

int64_t account_all_holes(void)
{
    return max_i64((int64_t)mem__pages_of_names() - all_names_bytes, 0);
}

int64_t account_names_bytes(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? a->names_bytes : 0;
}

int64_t account_holes(uint64_t tenant)
{
    int64_t own = account_names_bytes(tenant), all = all_names_bytes;
    if (own <= 0) return 0;
    return (int64_t)((double)account_all_holes() * (double)own / (double)max_i64(all, own));
}

void account_set_charge(struct account_charge *c, uint64_t tenant, size_t bytes)
{
    account__charge(c->account, -(int64_t)c->bytes);
    *c = (struct account_charge){bytes > 0 ? account__of(tenant) : NULL, bytes};
    account__charge(c->account, (int64_t)bytes);
}

struct account *account__nobodys(void)
{
    return &nobodys;
}

void account__note_held(uint64_t tenant)
{
    account__charge(find(tenant), 0);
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
    return (double)headroom_left() - (double)account_promised_bytes -
           (double)(reserve > above ? reserve : above);
}

/* A workspace finds the room smaller by the working memory of all others, so any number of them
 * leave half of it. That half is for modest needs. A workspace gets less of it the more the others
 * have, down to a fixed part of the process's memory. The steps beyond exhaustion stay apart, so
 * that requests wait before those under way are refused. */
static bool fits_room(const struct account *a, double wanted, double limits)
{
    double room = (double)a->room, others = a->marked_s[MARK_STARVED] > 0 ? 0 : (double)a->others;
    double part = ((limits < 1 ? limits : 1) + 4) / 24;
    if (wanted <= (limits + 4) / 24 * (room - others)) return true;
    if (limits > EXHAUSTED_LIMITS) wanted *= EXHAUSTED_LIMITS / limits;
    return wanted <= part * room && (wanted <= (double)memory_budget.process_bytes / MODEST_PARTS ||
                                     wanted * (room + others) <= part * room * room);
}

/* The room is what the workspace could take before the process is full. Reading the headroom is
 * costly, so a yes holds until the use has moved, or others have left the process short. */
static bool is_within_room(struct account *a, int64_t used, double wanted, double limits)
{
    if (llabs(used - a->used_then) < STEP_BYTES && wanted < (double)(used + STEP_BYTES) &&
        fits_room(a, wanted, limits) && !headroom_is_short(headroom_lately()))
        return true;
    double room = (double)used + free_bytes();
    int64_t others = (int64_t)budget_use().work - a->bytes;
    a->room = room < 0x1p62 ? (int64_t)room : INT64_MAX;
    a->others = others > 0 ? others : 0;
    a->used_then = used;
    return fits_room(a, wanted, limits);
}

static bool is_ending(void)
{
    return unlikely(headroom_lately() < 0) && headroom_lately() < -(int64_t)headroom_reserve() / 8;
}

static uint64_t weighted_part(const struct account *a, uint64_t bytes)
{
    uint64_t all = max_u64(all_weights, 1);
    return weight_of(a->quota) * min_u64(bytes, all) / all;
}

/* A crowd can use up nearly all of the gap, but not the memory beyond it. */
static uint64_t own_part_in_crowd(const struct account *a)
{
    uint64_t left = max_u64(headroom_gap(), memory_budget.process_bytes / HEADROOM_LAST_PART);
    return weighted_part(a, left / 2);
}

static uint64_t own_part(const struct account *a)
{
    return busy_count >= CROWD ? own_part_in_crowd(a) : weighted_part(a, headroom_gap() / 2);
}

/* Enough workspaces can fill the process even with the least grant. A few cannot, even if one of them
 * has used up the gap, which ends early below a ceiling. */
static uint64_t least_grant(void)
{
    uint64_t left = max_u64(headroom_gap(), memory_budget.process_bytes / LAST_GAP_PARTS);
    uint64_t part = is_ending() ? 0 : left / (uint64_t)max_i64(busy_count, 1);
    return min_u64(max_u64(part, LAST_FREE_BYTES), LEAST_FREE_BYTES);
}

static uint64_t equal_grant(void)
{
    if (likely(!headroom_is_tight())) return FREE_BYTES;
    int32_t heavy = heavy_count;
    if (least_grant() < LEAST_FREE_BYTES && busy_count > heavy) heavy = busy_count;
    uint64_t part = headroom_gap() / 2 / (uint64_t)(heavy > 1 ? heavy : 1);
    return part > FREE_BYTES ? FREE_BYTES : max_u64(part, least_grant());
}

static bool has_mark(const struct account *a, enum account_mark mark)
{
    return unlikely(a->marked_s[mark] > 0) && headroom_is_tight();
}

/* This bounds all exceptions from the equal grant. So in a crowd the largest lose theirs first, while
 * memory is left for the others. */
static uint64_t part_of_gap(int32_t crowd)
{
    return headroom_gap() / (uint64_t)min_i64(max_i64(crowd, 1), GAP_PARTS_MAX);
}

/* A workspace that gives memory back may have that much again, so it is served among many that keep
 * theirs. */
static uint64_t grant_of(const struct account *a)
{
    uint64_t grant = equal_grant(), again = (uint64_t)a->returned;
    if (has_mark(a, MARK_HOARDED)) return max_u64(grant / HOARDER_PARTS, least_grant());
    if (unlikely(grant < FREE_BYTES)) grant = max_u64(grant, own_part(a));
    if (again <= grant || has_mark(a, MARK_CLOSED) || headroom_gap() < headroom_reserve() / 4)
        return grant;
    return max_u64(grant, min_u64(min_u64(again, FREE_BYTES), part_of_gap(heavy_count)));
}

/* Returns true if the workspace stays within so many times its limit with `more` bytes. Its part of
 * the room rises evenly from about a fifth at one limit to a half at eight. */
static bool is_within(uint64_t tenant, int64_t more, double limits)
{
    struct account *a = find(tenant);
    if (a == NULL || a->quota == 0) return true;
    /* Work that was admitted for more than it has taken would hide the workspace's other memory. */
    int64_t used = a->bytes - (likely(headroom_lately() > 0) ? budget__held_by(tenant) : 0);
    double wanted = (double)used + (double)more;
    if (likely(wanted <= LAST_FREE_BYTES)) return true;
    double granted = (double)grant_of(a);
    /* The steps beyond exhaustion stay apart in a full process too. */
    if (wanted <= granted || wanted <= granted * limits / EXHAUSTED_LIMITS) return true;
    if (unlikely(a->marked_s[MARK_DISPLACED] > 0) && limits <= EXHAUSTED_LIMITS) return false;
    return wanted <= limits * (double)account_limit(tenant) &&
           is_within_room(a, used, wanted, limits);
}

bool account_has_room(uint64_t tenant, int64_t more)
{
    return is_within(tenant, more, 1);
}

bool account_ask_for_room(uint64_t tenant, size_t bytes, size_t paid_bytes)
{
    const struct account *a = account__of(tenant);
    if (a == NULL || bytes > a->quota || a->bytes > (int64_t)(grant_of(a) + paid_bytes))
        return false;
    if (a->marked_s[MARK_DISPLACED] > 0) return false;
    const struct account alone = {.room = min_i64(a->room, INT64_MAX / 2) + a->others};
    if (a->others <= (int64_t)bytes || !fits_room(&alone, (double)bytes, 1)) return false;
    account_room_requests++;
    return true;
}

uint64_t account_grant(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    return a != NULL ? grant_of(a) : equal_grant();
}

uint64_t account_own_part(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    return a != NULL ? own_part(a) : 0;
}

void account_mark(uint64_t tenant, enum account_mark mark)
{
    struct account *a = find(tenant);
    if (a != NULL) a->marked_s[mark] = mark == MARK_HOARDED ? HOARDED_S : CLOSED_S;
}

void account_age_mark(uint64_t tenant)
{
    struct account *a = find(tenant);
    for (size_t i = 0; a != NULL && i < MARKS; i++)
        if (a->marked_s[i] > 0) a->marked_s[i]--;
    if (a != NULL && a->draining_s > 0 && --a->draining_s == 0) draining_count--;
}

/* Also adds the workspace to draining_count, for the next DRAINING_S seconds. */
static bool ask_to_drain(uint64_t tenant, int64_t bytes)
{
    struct account *a = account__of(tenant);
    if (a != NULL && atomic_exchange(&a->draining_s, DRAINING_S) == 0) draining_count++;
    uint64_t most = min_u64(account_limit(tenant), memory_budget.process_bytes / WRITERS_PARTS);
    return a != NULL && !has_mark(a, MARK_CLOSED) && !has_mark(a, MARK_HOARDED) &&
           headroom_gap() > headroom_reserve() / 8 + (uint64_t)draining_count * LAST_FREE_BYTES &&
           (uint64_t)bytes <= min_u64(most, part_of_gap(draining_count));
}

bool account_ask_to_drain(uint64_t tenant)
{
    return ask_to_drain(tenant, account_holding(tenant));
}

bool account_ask_to_begin_write(uint64_t tenant)
{
    int64_t bytes = account_holding(tenant);
    return ask_to_drain(tenant, max_i64(bytes, (bytes - account_waiting_bytes(tenant)) * 3 / 2));
}

bool account_is_modest(uint64_t tenant, size_t more)
{
    const struct account *a = account__of(tenant);
    return a != NULL && (uint64_t)a->bytes + more <= 2 * grant_of(a);
}

bool account_takes_reply(size_t more)
{
    return account__of(account__payer) == NULL ||
           headroom_left() >= more + headroom_reserve() / 2 ||
           account_is_modest(account__payer, more);
}

int64_t account_holding(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return max_i64(a != NULL ? a->bytes : 0, budget__held_by(tenant));
}

bool account_crowds_others(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    if (a == NULL) return false;
    uint64_t grant = max_u64(equal_grant(), own_part(a));
    return grant < FREE_BYTES && heavy_count > 1 &&
           (a->bytes > (int64_t)grant / 2 || budget__held_by(tenant) > (int64_t)grant / 2);
}

bool account_has_spare(uint64_t tenant)
{
    return is_within(tenant, 0, 0.5);
}

bool account_is_exhausted(uint64_t tenant)
{
    return account_would_exhaust(tenant, 0);
}

int64_t account_waiting_bytes(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? a->waiting_bytes : 0;
}

bool account_is_exhausted_beside_input(uint64_t tenant, size_t own_input)
{
    return !is_within(tenant, -account_waiting_bytes(tenant) - (int64_t)own_input,
                      EXHAUSTED_LIMITS);
}

void account_set_waiting(struct account_charge *c, uint64_t tenant, size_t bytes)
{
    if (bytes == c->bytes) return;
    if (c->account == NULL || c->bytes == 0) *c = (struct account_charge){account__of(tenant), 0};
    if (c->account != NULL) c->account->waiting_bytes += (int64_t)bytes - (int64_t)c->bytes;
    c->bytes = bytes;
}

bool account_would_exhaust(uint64_t tenant, size_t more)
{
    return !is_within(tenant, (int64_t)more, EXHAUSTED_LIMITS);
}

bool account_takes_work(uint64_t tenant, size_t more)
{
    return !account_would_exhaust(tenant, more) && headroom_has(more + headroom_reserve() / 4);
}

static bool fits_own_part(uint64_t tenant, uint64_t more)
{
    const struct account *a = account__of(tenant);
    return a == NULL || (uint64_t)account_holding(tenant) + more <= 2 * own_part_in_crowd(a);
}

bool account_may_begin_work(uint64_t tenant)
{
    return likely(!headroom_is_tight()) || fits_own_part(tenant, LEAST_FREE_BYTES) ||
           headroom_left() > 0;
}

bool account_is_in_crowd(uint64_t tenant)
{
    return busy_count >= CROWD && headroom_is_short(headroom_lately()) &&
           account_holding(tenant) > LAST_FREE_BYTES && !fits_own_part(tenant, 0);
}

bool account_is_crowded_out(uint64_t tenant)
{
    return is_ending() && busy_count >= CROWD && !fits_own_part(tenant, 2 * LAST_FREE_BYTES);
}

bool account_is_overrun(uint64_t tenant)
{
    return !is_within(tenant, 0, OVERRUN_LIMITS);
}

bool account_is_flooded(uint64_t tenant)
{
    return !is_within(tenant, 0, FLOODED_LIMITS);
}

bool account_keeps_replies_of_writes(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    return a == NULL || ((uint64_t)a->bytes / FLOODED_LIMITS <= account_limit(tenant) &&
                         headroom_has(headroom_reserve() / 4));
}
