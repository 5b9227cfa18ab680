/* shard/base/budget.h: the node's one budget for work in progress: queries, cursors, transactions, scripts, replies and HTTP
 * bodies. Any thread may call these functions.
 *
 * Memory is either lasting or work, by its tag. maxmemory is about the lasting part, so work never evicts a key. Each piece of work
 * says how much it holds, and fails if all of them together would pass the limit. A workspace gets at most half of it. */
#ifndef MOON_BASE_BUDGET_H
#define MOON_BASE_BUDGET_H

#include "shard/base/bytes.h"
#include "shard/base/mem.h"

#define ERR_BUDGET                                                                                 \
    "OOM the request needs more working memory than is left. Ask for less at once, retry later, "  \
    "or raise maxmemory or maxmemory-work"

struct memory_use {
    uint64_t lasting, work; /* The buffers of the WAL are in neither. */
};
struct memory_use budget_use(void);
uint64_t budget_limit(struct memory_use use);
/* Returns the part of the work that may count toward maxmemory on a node of so many shards. */
uint64_t budget_resting_work(struct memory_use use, uint32_t shards);
/* Returns true if a reply of `bytes` may grow into a buffer of `buffer_bytes`. A reply that is no
 * larger than the data it can be about always may, while the process has the memory. */
bool budget_takes_reply(size_t bytes, size_t buffer_bytes);
/* The workspace of the command that runs on this thread, as in struct work_memory. Its share bounds the reply too. */
extern _Thread_local uint64_t budget_reply_tenant;
/* Counts bytes of a lasting tag as work, or with a negative number as lasting again: uncommitted values. */
void budget_count_as_work(int64_t bytes);

extern struct budget {
    /* The settings maxmemory and maxmemory-work, and what the kernel grants the process. 0: none. */
    _Atomic uint64_t maxmemory, work_max, process_bytes;
    /* Without a lower maxmemory, writes are refused while so many bytes are allocated. 0: never. */
    _Atomic uint64_t ceiling;
    _Atomic int64_t held;            /* The memory that all pieces of work hold. */
    _Atomic int64_t lasting_as_work; /* See budget_count_as_work(). */
    /* Idle connections and scratch buffers are always there. So much of the work counts toward maxmemory: exec/evict.c. */
    _Atomic uint64_t resting_work;
    _Atomic uint64_t refusals;
} memory_budget;

/* ---- one piece of work. A zeroed one holds nothing and belongs to no workspace. */

struct work_memory {
    size_t held;
    uint64_t tenant; /* The hash of its workspace's prefix, or 0. */
};
/* `name` is a key or an index that the work is about. */
struct work_memory work_memory_for(struct bytes name);
MUST_CHECK bool work_memory_change(struct work_memory *m, size_t bytes);
/* Declares that the work now needs `bytes` in all. If it returns false, the work must fail with
 * ERR_BUDGET. A small request never does, and costs one comparison. */
#define WORK_STEP_BYTES (256u << 10)
MUST_CHECK static inline bool work_memory_resize(struct work_memory *m, size_t bytes)
{
    return likely(bytes - m->held < WORK_STEP_BYTES) || work_memory_change(m, bytes);
}
/* The same for work that outlasts its request, such as a cursor. It counts however small it is. */
MUST_CHECK bool work_memory_keep(struct work_memory *m, size_t bytes);
void work_memory_release(struct work_memory *m);

/* The BYTES quota of a workspace also bounds its work. 0: it has none. */
void budget_set_quota(struct bytes scope, uint64_t bytes);
uint64_t budget_held_by(struct bytes scope);

#endif
