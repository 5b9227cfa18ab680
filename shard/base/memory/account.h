/* shard/base/memory/account.h: the ledger of working memory. Any thread may call these functions.
 *
 * Each workspace with a BYTES quota has an account. While a thread works for it, the allocator charges
 * every block of working memory (MEM_CONN, MEM_REPLY, MEM_EXEC) to that account. The block remembers the
 * account, so the bytes return whichever thread frees it. All other clients share one account, whose
 * blocks are only counted, so that they pay nothing for the ledger.
 *
 * A `tenant` is the hash of a workspace's prefix, or 0 outside workspaces. */
#ifndef MOON_BASE_MEMORY_ACCOUNT_H
#define MOON_BASE_MEMORY_ACCOUNT_H

#include <stdatomic.h>

#include "shard/base/bytes.h"
#include "shard/base/mem.h"

#define ERR_ACCOUNT                                                                                \
    "OOM the request is too large for this workspace, beside its subscriptions, watched keys and " \
    "unread replies. Send less at once, or have its quota raised with WS QUOTA id BYTES n. "       \
    "If the request is far below the quota, the node needs more memory"
#define ERR_OVERRUN                                                                                \
    "OOM the unread replies of this workspace leave no memory for this request. Read them, or "    \
    "have its quota raised with WS QUOTA id BYTES n. If it has few, the node needs more memory"

/* A workspace's limit for working memory is its quota, or this if that is more. */
#define ACCOUNT_LIMIT_MIN_BYTES (16u << 20)
#define ACCOUNT_STOP_LIMITS 4 /* At so many times the limit, work is stopped. */
/* A connection with this little input or output holds no memory worth waiting for. */
#define SMALL_OUTPUT_BYTES (16u << 10)

uint64_t account_of_name(struct bytes name); /* Returns the tenant of a key, channel or index. */
void account_set_quota(uint64_t tenant, uint64_t bytes);
uint64_t account_quota(uint64_t tenant);
uint64_t account_limit(uint64_t tenant); /* It is 0 without a quota. */
int64_t account_holding(uint64_t tenant);
int64_t account_all_holdings(void); /* The sum over all workspaces. It visits each account. */

/* ---- Charging */

extern _Thread_local uint64_t account__payer __attribute__((tls_model("initial-exec")));
/* Makes this thread work for `tenant`. Returns the one that it worked for, to be restored. */
static inline uint64_t account_enter(uint64_t tenant)
{
    uint64_t before = account__payer;
    account__payer = tenant;
    return before;
}

static inline uint64_t account_payer(void)
{
    return account__payer;
}

/* Stops charging a block of working memory. It is for a cache that all workspaces share, and for
 * what counts toward the quota itself. mem.c defines it. */
void account_disown(void *p, size_t bytes);

/* A charge for memory that the allocator does not hand out. It starts zeroed, and must end at 0 bytes. */
struct account_charge {
    struct account *account;
    size_t bytes;
};
void account_set_charge(struct account_charge *c, uint64_t tenant, size_t bytes);

/* ---- Waiting. A request whose account is full joins that account's line. The first of a line always
 * runs, and stays first until it has given its memory back. So waiting cannot deadlock, and only one
 * request at a time adds to a full account. */

struct account_ticket { /* A place in a line. It starts zeroed, apart from `id` and `wake`. */
    struct account *line;
    struct account_ticket *prev, *next;
    uint64_t id; /* Not 0, and unique among all tickets. */
    /* Called when the ticket has become the first, on any thread and under the lock of the lines. */
    void (*wake)(struct account_ticket *t);
};
/* Not 0 while the process uses its reserve, and all work exceeds both what is left and half of maxmemory-work.
 * The shared account is then full, and its line is for every client. headroom.c sets it. */
extern _Atomic uint32_t account_all_are_full;
/* True if a request that is about to take `more` bytes needs its turn. */
bool account_is_full(uint64_t tenant, size_t more);
/* Returns true if that request may run. Otherwise `t` has a place in a line, which it keeps when it
 * asks again. */
bool account_admit(struct account_ticket *t, uint64_t tenant, size_t more);
void account_leave(struct account_ticket *t);
bool account_is_first(const struct account_ticket *t);
bool account_has_waiters(const struct account_ticket *first);
/* For a thread that does not have the ticket: true if the request of ticket `id` may run now. */
bool account_may_run(uint64_t tenant, uint64_t id);

/* How urgently a tenant must give memory back. The holders with the highest debt are the victims. */
enum account_debt {
    DEBT_NONE,
    DEBT_SHARED, /* The shared line has stalled, or the process has passed its threshold. */
    DEBT_OWN,    /* The tenant is also over its own limit, or its own line has stalled. */
};
#define ACCOUNT_STALL_MS 5000
enum account_debt account_debt(uint64_t tenant);
bool account_holds_up_line(const struct account_ticket *t); /* It is first in a stalled line. */

/* ---- The fixed limits, for what cannot wait. A tenant without a quota has none of its own. */

/* True if the workspace stays within its limit with `more` bytes. */
bool account_has_room(uint64_t tenant, int64_t more);
/* True if half of the limit is free. It is for memory that the caller can do without. */
bool account_has_spare(uint64_t tenant);
/* True if `more` bytes take the workspace beyond four times its limit, or if work has taken the last of the
 * process. Its work must then end. */
bool account_must_stop(uint64_t tenant, size_t more);
/* True if neither that nor the process's limit refuses `more` bytes. It is as costly as headroom_has(). */
bool account_takes_work(uint64_t tenant, size_t more);
/* True if work has reached the last sixteenth of the process, and the workspace holds more than its limit or half of
 * maxmemory-work. Its queries must then end: many can be under way, each growing by too little to ask. */
bool account_crowds_out_others(uint64_t tenant);

/* ---- Reservations. Queries, scripts, transactions and cursors state their size as they grow, because
 * the allocator does not charge the shared account, nor Lua's memory or uncommitted values. All
 * reservations together stay within maxmemory-work, and those of one workspace within half of it. */

struct work_memory { /* A zeroed struct holds nothing and belongs to no workspace. */
    size_t held;
    uint64_t tenant;
    struct account *account; /* Where `held` is booked, or NULL for the shared account. */
    bool is_kept;
};
static inline struct work_memory work_memory_for(struct bytes name)
{
    return (struct work_memory){.tenant = account_of_name(name)};
}
MUST_CHECK bool work_memory_change(struct work_memory *m, size_t bytes);
/* States that the work needs `bytes` in total. If this returns false, the work must fail with
 * ERR_BUDGET. A small request always succeeds, and costs one comparison. */
#define WORK_STEP_BYTES (256u << 10)
MUST_CHECK static inline bool work_memory_resize(struct work_memory *m, size_t bytes)
{
    return likely(bytes - m->held < WORK_STEP_BYTES) || work_memory_change(m, bytes);
}
/* The same for what outlasts its request, such as a cursor or an open TXN. Even a small size is counted.
 * It gets only the workspace's limit, and all of it together leaves half of maxmemory-work to requests. */
MUST_CHECK bool work_memory_keep(struct work_memory *m, size_t bytes);
void work_memory_release(struct work_memory *m);
int64_t work_memory_held(void); /* The sum of all reservations. */

/* ---- For the allocator */

extern _Atomic bool account__is_in_use; /* Some workspace has had a quota. */
/* Returns the workspace's account, or NULL. It stays valid. */
struct account *account__of(uint64_t tenant);
struct account *account__nobodys(void);                 /* The account of disowned blocks. */
void account__charge(struct account *a, int64_t bytes); /* `a` may be NULL. */

#endif
