/* The accounts lie in a fixed table, so that a block can outlive its workspace. An entry is reused
 * once it has no quota, no memory and no line. */
#include "shard/base/memory/account.h"

#include <pthread.h>

#include "shard/base/assert.h"
#include "shard/base/clock.h"
#include "shard/base/compact.h"
#include "shard/base/hash.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/scope.h"

#define ACCOUNTS 32768u
#define PROBES 32u
#define FREE_BYTES (1u << 20) /* A reservation gets this much, whatever the others hold. */

static struct account {
    _Atomic uint64_t tenant, quota;
    /* Most of what is reserved is charged too, so the account holds the larger of the two. */
    _Atomic int64_t charged, reserved;
    struct account_ticket *first, *last;
    _Atomic uint64_t first_id;
    /* Since when the same ticket has been first while others waited, or 0 if none waits. */
    _Atomic uint64_t waited_since_ms;
} accounts[ACCOUNTS], shared, nobodys;
static _Atomic int64_t all_reserved, all_kept;
static pthread_mutex_t lock =
    PTHREAD_MUTEX_INITIALIZER; /* For opening accounts, and for the lines. */

_Thread_local uint64_t account__payer;
_Atomic bool account__is_in_use;
_Atomic uint32_t account_all_are_full;

/* ---- Accounts */

uint64_t account_of_name(struct bytes name)
{
    struct bytes scope = scope_of(name);
    return scope.len == 0 ? 0 : hash_bytes(scope) | UINT64_C(1) << 63;
}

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
        if (a->quota != 0 || a->charged != 0 || a->reserved != 0 || a->first != NULL) continue;
        a->tenant = tenant;
        return a;
    }
    return NULL;
}

void account_set_quota(uint64_t tenant, uint64_t bytes)
{
    pthread_mutex_lock(&lock);
    struct account *a = find(tenant);
    if (a == NULL && bytes != 0) a = open_account(tenant);
    if (a != NULL) a->quota = bytes;
    pthread_mutex_unlock(&lock);
}

struct account *account__of(uint64_t tenant)
{
    struct account *a = find(tenant);
    return a != NULL && a->quota != 0 ? a : NULL;
}

struct account *account__nobodys(void)
{
    return &nobodys;
}

uint64_t account_quota(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? a->quota : 0;
}

/* The cap keeps four times a limit from overflowing. */
static int64_t limit_of(const struct account *a)
{
    return (int64_t)min_u64(max_u64(a->quota, ACCOUNT_LIMIT_MIN_BYTES), INT64_MAX / 8);
}

uint64_t account_limit(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    return a != NULL ? (uint64_t)limit_of(a) : 0;
}

static int64_t holding_of(const struct account *a)
{
    return max_i64(a->charged, a->reserved);
}

int64_t account_holding(uint64_t tenant)
{
    const struct account *a = find(tenant);
    return a != NULL ? holding_of(a) : 0;
}

int64_t account_all_holdings(void)
{
    int64_t sum = 0;
    for (uint32_t i = 0; i < ACCOUNTS && account__is_in_use; i++)
        sum += holding_of(&accounts[i]);
    return sum;
}

void account__charge(struct account *a, int64_t bytes)
{
    if (a == NULL || a == &nobodys) return;
    int64_t charged = atomic_fetch_add(&a->charged, bytes) + bytes;
    assert(charged >= 0);
    if (bytes > 0) headroom_note_growth((size_t)bytes);
}

void account_set_charge(struct account_charge *c, uint64_t tenant, size_t bytes)
{
    account__charge(c->account, -(int64_t)c->bytes);
    *c = (struct account_charge){bytes > 0 ? account__of(tenant) : NULL, bytes};
    account__charge(c->account, (int64_t)bytes);
}

/* ---- The fixed limits */

static bool is_over(const struct account *a, int64_t more)
{
    return a != NULL && more > limit_of(a) - holding_of(a);
}

__attribute__((flatten)) bool account_has_room(uint64_t tenant, int64_t more)
{
    return !is_over(account__of(tenant), more);
}

bool account_has_spare(uint64_t tenant)
{
    const struct account *a = account__of(tenant);
    return a == NULL || !is_over(a, limit_of(a) / 2);
}

bool account_must_stop(uint64_t tenant, size_t more)
{
    const struct account *a = account__of(tenant);
    if (a == NULL) return false;
    if (unlikely(account_all_are_full) && headroom_is_gone()) return true;
    return (int64_t)min_u64(more, INT64_MAX) > ACCOUNT_STOP_LIMITS * limit_of(a) - holding_of(a);
}

/* It goes by what is allocated, because a crowd has megabytes of capacity that it has yet to touch. */
bool account_crowds_out_others(uint64_t tenant)
{
    if (likely(!account_all_are_full) || headroom_lately() >= 0) return false;
    const struct account *a = account__of(tenant);
    return a != NULL &&
           holding_of(a) > min_i64(limit_of(a), (int64_t)(budget_limit(budget_use()) / 2)) &&
           !headroom_has(0);
}

bool account_takes_work(uint64_t tenant, size_t more)
{
    return !account_must_stop(tenant, more) && headroom_has(more + headroom_reserve() / 4);
}

/* ---- Lines */

static uint64_t now_ms(void)
{
    return clock_mono_ns(&clock_real) / 1000000 + 1;
}

/* Returns the full account whose line the request must join, or NULL. A large request waits while there
 * is still memory for the one that goes first. */
static struct account *line_for(uint64_t tenant, size_t more)
{
    struct account *a = account__of(tenant);
    if (unlikely(is_over(a, (int64_t)more))) return a;
    bool is_full =
        account_all_are_full || (more > 0 && headroom_left() < 2 * more + headroom_reserve() / 2);
    return unlikely(is_full) ? &shared : NULL;
}

bool account_is_full(uint64_t tenant, size_t more)
{
    return line_for(tenant, more) != NULL;
}

static void join(struct account_ticket *t, struct account *line)
{
    pthread_mutex_lock(&lock);
    t->line = line;
    t->prev = line->last;
    t->next = NULL;
    *(t->prev != NULL ? &t->prev->next : &line->first) = line->last = t;
    if (t->prev == NULL)
        line->first_id = t->id;
    else if (line->waited_since_ms == 0)
        line->waited_since_ms = now_ms();
    pthread_mutex_unlock(&lock);
}

void account_leave(struct account_ticket *t)
{
    struct account *line = t->line;
    if (line == NULL) return;
    pthread_mutex_lock(&lock);
    assert((t->prev == NULL) == (line->first == t));
    *(t->prev != NULL ? &t->prev->next : &line->first) = t->next;
    *(t->next != NULL ? &t->next->prev : &line->last) = t->prev;
    if (line->first == line->last)
        line->waited_since_ms = 0;
    else if (t->prev == NULL)
        line->waited_since_ms = now_ms();
    line->first_id = line->first != NULL ? line->first->id : 0;
    if (t->prev == NULL && t->next != NULL) t->next->wake(t->next);
    t->line = NULL;
    pthread_mutex_unlock(&lock);
}

bool account_is_first(const struct account_ticket *t)
{
    return t->line != NULL && t->line->first_id == t->id;
}

bool account_has_waiters(const struct account_ticket *first)
{
    return first->line->waited_since_ms != 0;
}

bool account_admit(struct account_ticket *t, uint64_t tenant, size_t more)
{
    assert(t->id != 0);
    if (account_is_first(t)) return true;
    struct account *line = line_for(tenant, more);
    if (line != t->line) {
        account_leave(t);
        if (line != NULL) join(t, line);
    }
    return line == NULL || account_is_first(t);
}

bool account_may_run(uint64_t tenant, uint64_t id)
{
    if (likely(line_for(tenant, 0) == NULL) || shared.first_id == id) return true;
    const struct account *a = find(tenant);
    return a != NULL && a->first_id == id;
}

static bool has_stalled(const struct account *line)
{
    uint64_t since_ms = line != NULL ? line->waited_since_ms : 0;
    return since_ms != 0 && now_ms() >= since_ms + ACCOUNT_STALL_MS;
}

enum account_debt account_debt(uint64_t tenant)
{
    /* Below this, account_takes_work() refuses everything. */
    bool is_urgent = account_all_are_full && headroom_lately() < (int64_t)headroom_reserve() / 4;
    if (has_stalled(find(tenant))) return DEBT_OWN;
    if (!has_stalled(&shared) && !is_urgent) return DEBT_NONE;
    return account_has_room(tenant, 0) ? DEBT_SHARED : DEBT_OWN;
}

bool account_holds_up_line(const struct account_ticket *t)
{
    return account_is_first(t) && has_stalled(t->line);
}

/* ---- Reservations */

static void reserve(struct work_memory *m, size_t bytes)
{
    int64_t more = (int64_t)bytes - (int64_t)m->held;
    if (m->held == 0) m->account = account__of(m->tenant);
    if (m->account != NULL) m->account->reserved += more;
    if (m->is_kept) all_kept += more;
    int64_t all = atomic_fetch_add(&all_reserved, more) + more;
    assert(all >= 0);
    m->held = bytes;
}

static int64_t reserved_by(const struct account *a)
{
    return a != NULL ? a->reserved : 0;
}

static bool fits_budget(uint64_t tenant, size_t more, uint64_t budget)
{
    const struct account *a = account__of(tenant);
    uint64_t own = (uint64_t)reserved_by(a) + more;
    return (uint64_t)all_reserved + more <= budget && (tenant == 0 || own <= budget / 2) &&
           (a == NULL || own / ACCOUNT_STOP_LIMITS <= (uint64_t)limit_of(a));
}

static bool grow_if(bool fits, struct work_memory *m, size_t bytes)
{
    if (fits)
        reserve(m, bytes);
    else
        memory_budget.refusals++;
    return fits;
}

/* When work is what fills the process, it leaves the last sixteenth for the replies of what has begun. */
static bool takes_little(uint64_t tenant, size_t more)
{
    return !account_must_stop(tenant, more) &&
           (account_all_are_full ? headroom_has(more) : headroom_fits_pages(more));
}

/* Small decreases are not returned, so work whose size fluctuates need not ask again. */
bool work_memory_change(struct work_memory *m, size_t bytes)
{
    if (bytes <= m->held) {
        if (m->held - bytes >= WORK_STEP_BYTES) reserve(m, bytes);
        return true;
    }
    size_t more = min_u64(bytes - m->held, PTRDIFF_MAX / 2);
    uint64_t budget = budget_limit(budget_use());
    /* Memory that earlier work has freed is still resident, and another thread's heap cannot reuse it. */
    if ((uint64_t)all_reserved + more > budget / 8) mem_release_soon();
    if (bytes <= FREE_BYTES)
        return grow_if(m->tenant == 0 || takes_little(m->tenant, more), m, bytes);
    return grow_if(fits_budget(m->tenant, more, budget) && headroom_has(more), m, bytes);
}

bool work_memory_keep(struct work_memory *m, size_t bytes)
{
    if (!m->is_kept) all_kept += (int64_t)m->held;
    m->is_kept = true;
    if (bytes <= m->held) return grow_if(true, m, bytes);
    const struct account *a = account__of(m->tenant);
    size_t more = min_u64(bytes - m->held, PTRDIFF_MAX / 2);
    int64_t own = reserved_by(a) + (int64_t)more;
    bool fits = (a != NULL && own <= FREE_BYTES) ||
                ((a == NULL || own <= limit_of(a)) &&
                 (uint64_t)all_kept + more <= budget_limit(budget_use()) / 2);
    return grow_if(fits && (m->tenant == 0 || headroom_fits_pages(more)), m, bytes);
}

void work_memory_release(struct work_memory *m)
{
    if (m->held != 0) reserve(m, 0);
}

int64_t work_memory_held(void)
{
    return all_reserved;
}
