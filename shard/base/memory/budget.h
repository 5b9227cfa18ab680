/* shard/base/memory/budget.h: divides the node's memory into data and work, and sizes the budget that all work
 * shares. Any thread may call these functions.
 *
 * An allocation's tag classifies it as either lasting memory, such as the data, or work memory.
 * maxmemory applies to the lasting part, so work never evicts a key. */
#ifndef MOON_BASE_MEMORY_BUDGET_H
#define MOON_BASE_MEMORY_BUDGET_H

#include "shard/base/memory/account.h"

#define ERR_BUDGET                                                                                 \
    "OOM the request needs more working memory than is left. Ask for less at once, retry later, "  \
    "or raise maxmemory or maxmemory-work"

struct memory_use {
    /* Bytes of long-lived memory and of work in progress, without the WAL and the Raft log. */
    uint64_t lasting, work;
};
struct memory_use budget_use(void);
uint64_t budget_limit(struct memory_use use);
/* Returns how much of the work memory may count toward maxmemory, on a node with `shards`
 * shards. */
uint64_t budget_resting_work(struct memory_use use, uint32_t shards);
/* Returns true if a reply of `bytes` may grow into a buffer of `buffer_bytes`. A reply whose size
 * is explained by the amount of stored data is always allowed, as long as the process has the
 * memory. */
bool budget_takes_reply(size_t bytes, size_t buffer_bytes);
/* Returns the size beyond which stored data no longer explain a workspace's reply, or 0 without a quota. */
uint64_t budget_reply_edge(void);
/* The workspace of the command that runs on this thread, identified as in struct work_memory. The
 * workspace's share of the budget also limits the command's reply. */
extern _Thread_local uint64_t budget_reply_tenant;
/* Counts `bytes` of long-lived memory as work memory instead; a negative number undoes that. Used
 * for uncommitted values. */
void budget_count_as_work(int64_t bytes);

extern struct budget {
    /* The settings maxmemory and maxmemory-work, and the kernel's memory limit for the process. 0
     * means no limit. */
    _Atomic uint64_t maxmemory, work_max, process_bytes;
    /* What the indexes and history of workspaces take beyond their quotas. Up to an eighth of
     * maxmemory of it counts as work, so that it evicts and refuses no neighbour. */
    _Atomic int64_t excess;
    /* The same for keys. They get only half of that eighth, because a full cache can evict them. */
    _Atomic int64_t keys_excess;
    _Atomic int64_t lasting_as_work; /* See budget_count_as_work(). */
    /* The work memory that is always in use, for idle connections and scratch buffers. It counts
     * toward maxmemory (exec/evict.c). */
    _Atomic uint64_t resting_work;
    _Atomic uint64_t refusals;
} memory_budget;

#endif
