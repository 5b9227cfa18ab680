/* shard/base/account.h: charges working memory to the workspace that a thread is working for.
 *
 * While a thread works for a workspace with a BYTES quota, the allocator charges every block of
 * working memory (MEM_CONN, MEM_REPLY, MEM_EXEC) to that workspace's account. The block remembers
 * the account, so whoever frees it gives the bytes back. Code that allocates does nothing for that.
 *
 * `tenant` is that of struct work_memory (budget.h). 0, and a workspace without a quota, are never
 * charged or refused. Any thread may call these functions. */
#ifndef MOON_BASE_ACCOUNT_H
#define MOON_BASE_ACCOUNT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shard/base/mem.h"

#define ERR_ACCOUNT                                                                                \
    "OOM the request is too large for this workspace, beside its subscriptions, watched keys and " \
    "unread replies. Send less at once, or have its quota raised with WS QUOTA id BYTES n. "       \
    "If the request is far below the quota, the node needs more memory"

/* A workspace's limit for working memory is its quota, or this if that is more. */
#define ACCOUNT_LIMIT_MIN_BYTES (16u << 20)

extern _Thread_local uint64_t account__payer __attribute__((tls_model("initial-exec")));
/* Makes this thread work for `tenant`. Returns the one that it worked for, to be restored. */
static inline uint64_t account_work_for(uint64_t tenant)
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

/* Like mem_try_alloc() and mem_free(), for the many small blocks that a connection keeps for long: those of
 * subscribed, watched and tracked names. A few can keep many pages resident, so the pages are measured. mem.c defines both. */
MUST_CHECK void *account_try_alloc_name(enum mem_tag tag, size_t bytes);
void account_free_name(enum mem_tag tag, void *p, size_t bytes);
/* These return the unused part of those pages, and a workspace's share of it. */
int64_t account_all_holes(void);
int64_t account_holes(uint64_t tenant);
int64_t account_names_bytes(uint64_t tenant); /* Without the holes. */

/* A charge for memory that the allocator does not hand out. It starts zeroed, and must end at 0 bytes. */
struct account_charge {
    struct account *account;
    size_t bytes;
};
void account_set_charge(struct account_charge *c, uint64_t tenant, size_t bytes);

/* Returns the workspace's limit when memory is plentiful, or 0 if it has no quota. */
uint64_t account_limit(uint64_t tenant);
void account_set_quota(uint64_t tenant, uint64_t bytes);
uint64_t account_quota(uint64_t tenant);
/* Returns what it is charged now, even after its quota has gone, or what it holds of the work budget if
 * that is more. */
int64_t account_holding(uint64_t tenant);

/* ---- The limits. They leave out what the work budget has admitted, until the process has no headroom.
 * They shrink when the process has little memory left, so that a workspace never takes over half of that. */

/* The free memory that counts as taken, because writes that cannot be refused may need it at any moment. */
extern _Atomic int64_t account_promised_bytes;
/* Returns what a workspace gets however little room it has: 2 MiB, or less if those that hold memory
 * must share half of headroom_gap(). */
uint64_t account_grant(uint64_t tenant);
/* Half of the gap is set aside in proportion to the quotas, whoever is busy, so that a crowd of small workspaces
 * cannot take the part of a larger one. This returns that part. It is at most the quota, and 2 MiB. */
uint64_t account_own_part(uint64_t tenant);
/* True if many workspaces have left the process short of memory, and this one holds over twice that part. */
bool account_is_in_crowd(uint64_t tenant);
/* In a tight process, a marked workspace gets less for a while, or it would take again what it has just lost. */
enum account_mark {
    MARK_CLOSED,  /* It lost a connection at its limit, and gets no more than an equal grant. */
    MARK_HOARDED, /* Memory was taken back from it, and it gets a quarter of that. */
    /* It has given way to the large request of another. For a few seconds, it begins nothing beyond its grant. */
    MARK_DISPLACED,
    /* Its large request has waited in vain. For a few seconds, it gets as much of the free memory as if it were alone. */
    MARK_STARVED,
    MARKS
};
void account_mark(uint64_t tenant, enum account_mark mark);
void account_age_mark(uint64_t tenant); /* Call it once a second. */
/* Other workspaces can shrink a workspace's limit below what its pipelines of writes have already sent, and only running them frees that
 * input. Returns true if they may go on, because the workspace holds no large part of what is left. */
bool account_ask_to_drain(uint64_t tenant);
/* It says no earlier, so that a pipeline waits for its writes on a slow shard before they cost it its connection. */
bool account_ask_to_begin_write(uint64_t tenant);
/* True if a request or reply of `more` bytes keeps the workspace within the last step of its grant. */
bool account_is_modest(uint64_t tenant, size_t more);
/* True if the reply of a read may grow by `more` bytes for the workspace that the thread works for. A
 * process that is short of memory takes only modest ones. */
bool account_takes_reply(size_t more);
/* True if the grant has shrunk, and the workspace holds over half of it. */
bool account_crowds_others(uint64_t tenant);
/* True if the workspace stays within its limit with `more` bytes, which may be negative. */
bool account_has_room(uint64_t tenant, int64_t more);
/* Call it after a refusal. Returns true if `bytes`, of which `paid_bytes` are charged already, lack room only
 * because of what others hold. That is counted, so that their slow readers give way. */
bool account_ask_for_room(uint64_t tenant, size_t bytes, size_t paid_bytes);
extern _Atomic uint32_t account_room_requests;
/* True if half of the limit is free. It is for memory that the caller can do without. */
bool account_has_spare(uint64_t tenant);
/* True beyond four times the limit. Nothing more may be done for the workspace then. */
bool account_is_exhausted(uint64_t tenant);
/* The same without `own_input`, and without the input of requests that wait for their turn. The second
 * function marks charged bytes as such, and is used like account_set_charge(). */
bool account_is_exhausted_beside_input(uint64_t tenant, size_t own_input);
void account_set_waiting(struct account_charge *c, uint64_t tenant, size_t bytes);
int64_t account_waiting_bytes(uint64_t tenant);
bool account_would_exhaust(uint64_t tenant, size_t more);
/* True if one command may take `more` working memory: its workspace, if any, is not exhausted by that,
 * and the process has room. It is as costly as headroom_has(). */
bool account_takes_work(uint64_t tenant, size_t more);
/* A script, a query or a request across nodes takes some memory unasked, and thousands of workspaces may each have one.
 * Returns false if the process is too full to begin another, beyond the part that the quota sets aside. */
bool account_may_begin_work(uint64_t tenant);
/* True if so many workspaces have filled the process that even a short reply is too much, beyond that part. */
bool account_is_crowded_out(uint64_t tenant);
/* True beyond six times the limit, which only input and requests that are under way can reach. */
bool account_is_overrun(uint64_t tenant);
#define ERR_OVERRUN                                                                                \
    "OOM the unread replies of this workspace leave no memory for this request. Read them, or "    \
    "have its quota raised with WS QUOTA id BYTES n. If it has few, the node needs more memory"
/* True beyond eight times the limit, which only the replies of commands that have run can reach. */
bool account_is_flooded(uint64_t tenant);
/* True if the replies of writes that have run may be kept: up to eight times the full limit, as long as the
 * process has room. It is as costly as headroom_has(). */
bool account_keeps_replies_of_writes(uint64_t tenant);
/* A connection with this little output is spared when its workspace takes too much memory. */
#define SMALL_OUTPUT_BYTES (16u << 10)

/* ---- For the allocator */

extern _Atomic bool account__is_in_use; /* Some workspace has had a quota. */
/* Returns the workspace's account, or NULL. It stays valid. */
struct account *account__of(uint64_t tenant);
struct account *account__nobodys(void);                 /* The account of disowned blocks. */
void account__charge(struct account *a, int64_t bytes); /* `a` may be NULL. */
void account__count_names(struct account *a, int64_t bytes);
/* The work budget calls this when the workspace's part of it has changed. */
void account__note_held(uint64_t tenant);

#endif
