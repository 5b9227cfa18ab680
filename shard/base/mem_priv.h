/* shard/base/mem_priv.h: what mem.c and slab.c share: the per-thread counters, and fault
 * injection. */
#ifndef MOON_BASE_MEM_PRIV_H
#define MOON_BASE_MEM_PRIV_H

#include <stdatomic.h>

#include "shard/base/mem.h"

/* Counters in addition to the one for each tag. Slab blocks have their own, so that counting a
 * block is one addition and the allocator's totals can still separate them. They are reported under
 * MEM_DATA. The last two counters are for mem_stats_read. */
enum {
    MEM__SLAB = MEM_TAG_COUNT,
    MEM__LIVE_COUNTERS, /* The counters up to here add up to the live memory. */
    MEM__SLAB_RUNS = MEM__LIVE_COUNTERS,
    MEM__SLAB_MAPPED,
    MEM__COUNTERS
};

struct mem__thread {
    /* Only the owning thread writes these counters. Any thread may read them. */
    _Atomic int64_t live[MEM__COUNTERS];
    /* While the thread builds values aside (aside.h), its values beyond this many bytes are those. */
    _Atomic int64_t aside_from;
    atomic_bool builds_aside;
    /* Links in the list of all threads, protected by the lock in mem.c. */
    struct mem__thread *prev, *next;
    bool listed;
};
extern _Thread_local struct mem__thread mem__self __attribute__((tls_model("initial-exec")));

COLD void mem__thread_enter(void);
/* The sums over all threads, under one lock. Returns aside_bytes(). */
int64_t mem__read_live(int64_t out[static MEM__LIVE_COUNTERS]);
/* Keeps what this thread passes to budget_count_as_work() from counting twice. */
void mem__note_as_work(int64_t bytes);

static inline void mem__count(uint32_t counter, int64_t delta)
{
    struct mem__thread *t = &mem__self;
    if (unlikely(!t->listed)) mem__thread_enter();
    /* A load and a store are enough, since no other thread writes. */
    int64_t live = atomic_load_explicit(&t->live[counter], memory_order_relaxed);
    atomic_store_explicit(&t->live[counter], live + delta, memory_order_relaxed);
}

/* Returns the heap's size class for `bytes`: 8, then multiples of 16 up to 128, then four classes
 * per power of two. It is computed here because asking the allocator costs more than some
 * allocations do. mem.c checks once per thread that the allocator agrees. */
static inline size_t mem__class_bytes(size_t bytes)
{
    if (bytes <= 8) return 8;
    if (unlikely(bytes > SIZE_MAX / 4)) return bytes;
    unsigned lg = 63u - (unsigned)__builtin_clzll(bytes - 1);
    size_t step = lg <= 6 ? 16 : (size_t)1 << (lg - 2);
    return (bytes + step - 1) & ~(step - 1);
}

#ifdef MOON_TEST
bool mem__fault(void); /* Returns true if this fallible allocation must fail. */
#else
static inline bool mem__fault(void)
{
    return false;
}
#endif

/* Like mem_try_alloc without fault injection, for callers that have already called mem__fault(). */
MUST_CHECK void *mem__alloc(enum mem_tag tag, size_t bytes);
/* The argument of mem_begin_moves(), and whether mem_move() would look at that block. `p` is not
 * read. */
extern _Thread_local bool mem__is_thrifty;
bool mem__may_move(const void *p, size_t bytes);
/* Like slab_begin_move() and slab_end_move(), for the heap. */
MUST_CHECK void *mem__begin_move(void *p, size_t bytes);
void mem__end_move(void *p, size_t bytes);
/* Returns true if a block may grow to this size in an allocator that aborts. It is defined in
 * budget.c. */
bool budget__explains(size_t old_bytes, size_t bytes);
/* Returns the heap's free pages to the kernel. */
void mem__release(void);
/* Reads the first three numbers of /proc/self/statm: the mapped, resident and shared memory. */
void mem__read_statm(uint64_t bytes_out[static 3]);
/* Returns the spare memory of this thread's slab set to the kernel. */
void slab__purge(void);

#endif
