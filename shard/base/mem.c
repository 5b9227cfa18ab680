/* shard/base/mem.c: tagged, counted allocation.
 *
 * Every allocation is counted at the size class it occupies, not at the requested size, so that the
 * totals are what the process really holds. The caller passes the size when it frees a block, so
 * sdallocx need not look it up. Plain malloc() and calloc() are used where no flag is needed
 * because jemalloc has a fast path for them that mallocx() lacks.
 *
 * Counters live in thread-local storage. A thread enters the list at its first allocation and folds
 * its sums into `ended` when it ends (pthread key destructor). Sanitizer builds use the sanitizer's
 * heap, and every free checks that the size matches the block. */
#include "shard/base/mem.h"

#include <fcntl.h>
#include <malloc.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>
#ifndef MOON_SANITIZE
#include <jemalloc/jemalloc.h>
#endif

#include "shard/base/assert.h"
#include "shard/base/compact.h"
#include "shard/base/log.h"
#include "shard/base/mem_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/aside.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/minmax.h"
#include "shard/base/thread.h"

_Thread_local struct mem__thread mem__self;

static pthread_mutex_t threads_lock = PTHREAD_MUTEX_INITIALIZER;
static struct mem__thread *threads;
static int64_t ended[MEM__COUNTERS]; /* The counts of threads that have ended. */
static atomic_bool has_background;
static pthread_key_t thread_key;
static pthread_once_t thread_key_once = PTHREAD_ONCE_INIT;

_Thread_local bool mem__is_thrifty;
/* For each size class, dense_answers counts the consecutive blocks that compaction found on
 * well-filled pages. After DENSE_IN_A_ROW of them, only one block in sixteen is checked. Checking
 * cannot stop entirely, because each thread's heap has its own pages. */
#define DENSE_IN_A_ROW 32u
static _Thread_local uint8_t dense_answers[64];

#define UNCHECKED_BYTES_MAX (8u << 20)
#define HEAP_SLAB_BYTES_MAX 14336u /* A larger block has pages of its own. */

static uint8_t *dense_answers_of(size_t bytes)
{
    bytes = mem__class_bytes(bytes);
    unsigned lg = 63u - (unsigned)__builtin_clzll(bytes);
    return &dense_answers[4 * lg + (bytes >> (lg - 2) & 3)];
}

/* ---- The underlying heap: jemalloc, or the sanitizer's */

#ifdef MOON_SANITIZE

static void *heap_alloc(size_t bytes)
{
    return malloc(bytes);
}
static void *heap_zalloc(size_t bytes)
{
    return calloc(1, bytes);
}
static void *heap_alloc_unpadded(size_t bytes)
{
    return malloc(bytes);
}
static void *heap_resize(void *p, size_t old_bytes, size_t bytes)
{
    (void)old_bytes;
    return realloc(p, bytes);
}
/* Checks that a block is freed with a size of the class it was allocated in. A wrong size corrupts
 * the counters and, in normal builds, the allocator's lists. Only sanitizer builds can check
 * this. */
static void heap_check(const void *p, size_t bytes)
{
#if defined(__SANITIZE_ADDRESS__) || defined(__SANITIZE_THREAD__)
    size_t taken = malloc_usable_size((void *)(uintptr_t)p);
    assert(mem__class_bytes(taken) == mem__class_bytes(bytes));
#else
    (void)p;
    (void)bytes;
#endif
}
static void heap_free(void *p, size_t bytes)
{
    heap_check(p, bytes);
    free(p);
}
static size_t aligned_bytes(size_t align, size_t bytes)
{
    return (bytes + align - 1) & ~(align - 1);
}
static void *heap_alloc_aligned(size_t align, size_t bytes)
{
    return aligned_alloc(align, aligned_bytes(align, bytes));
}
static void heap_free_aligned(void *p, size_t align, size_t bytes)
{
    heap_check(p, aligned_bytes(align, bytes));
    free(p);
}
static size_t heap_good_size_aligned(size_t align, size_t bytes)
{
    return mem__class_bytes(aligned_bytes(align, bytes));
}
static void heap_check_classes(void) {}
static void heap_stats(struct mem_stats *out)
{
    (void)out;
}
static void heap_purge(void) {}
void mem_disable_thread_cache(void) {}
static void heap_report(void (*write)(void *ctx, const char *text), void *ctx)
{
    write(ctx, "This build allocates by libc, which keeps no statistics.\n");
}
static void *heap_begin_move(void *p, size_t bytes)
{
    void *to = malloc(malloc_usable_size(p));
    (void)bytes;
    return to != NULL ? memcpy(to, p, malloc_usable_size(p)) : NULL;
}
static void heap_end_move(void *p, size_t bytes)
{
    (void)bytes;
    free(p);
}
static void heap_release(void) {}
static const char heap_name[] = "libc";
static bool heap_background(bool on)
{
    (void)on;
    return true;
}

#else

/* jemalloc's settings. It gets one background thread, not one per CPU: if a later one cannot be
 * started, jemalloc retries without a pause and logs each time, whereas the first one's failure is
 * reported to us. Dirty pages return to the kernel after one second, so that memory reported as
 * free soon is; mem_background() says which thread does that. Sizes of one to four pages come from
 * slabs of 16 pages, because by default each such block is an extent of its own, with 140 bytes of
 * overhead (values of 4 KiB, table segments). */
#define HEAP_SETTINGS                                                                              \
    "background_thread:false,max_background_threads:1,dirty_decay_ms:1000,muzzy_decay_ms:0,"       \
    "slab_sizes:2048-2048:16|4096-4096:16|8192-8192:16"
const char *malloc_conf = HEAP_SETTINGS;

/* Each of jemalloc's arenas keeps the address space that it has freed, and nothing else can use it.
 * So under a limit on address space, freed pages are unmapped instead. A larger heap than this could
 * then run out of mappings (vm.max_map_count). */
#define UNMAPPING_BYTES_MAX (UINT64_C(4) << 30)
static void choose_heap_settings(void)
{
    struct rlimit space, data;
    if (getrlimit(RLIMIT_AS, &space) == 0 && getrlimit(RLIMIT_DATA, &data) == 0 &&
        (space.rlim_cur <= UNMAPPING_BYTES_MAX || data.rlim_cur <= UNMAPPING_BYTES_MAX))
        malloc_conf = HEAP_SETTINGS ",retain:false";
}
/* It runs before the constructors of libraries, and so before jemalloc reads its settings. */
static void (*const before_heap)(void)
    __attribute__((section(".preinit_array"), used)) = choose_heap_settings;

static void *heap_alloc(size_t bytes)
{
    return malloc(bytes);
}
static void *heap_zalloc(size_t bytes)
{
    return calloc(1, bytes);
}
/* jemalloc shifts a large block at random, into an extra page that no quota counts. It does not shift an
 * aligned one, which takes about half a microsecond longer. That suits the pages of indexes, but not values. */
static void *heap_alloc_unpadded(size_t bytes)
{
    return mallocx(bytes, MALLOCX_ALIGN(4096));
}
#define COPY_PIECE_BYTES ((size_t)1 << 20)
/* If a huge block has to move, its old pages are returned to the kernel as they are copied.
 * Otherwise it would be resident twice. */
static void *heap_resize(void *p, size_t old_bytes, size_t bytes)
{
    if (old_bytes < 2 * COPY_PIECE_BYTES || bytes < old_bytes) return rallocx(p, bytes, 0);
    if (xallocx(p, bytes, 0, 0) >= bytes) return p;
    uint8_t *to = malloc(bytes), *from = p;
    if (to == NULL) return NULL;
    size_t done = (0 - (uintptr_t)p) % COPY_PIECE_BYTES;
    memcpy(to, from, done);
    for (; old_bytes - done >= COPY_PIECE_BYTES; done += COPY_PIECE_BYTES) {
        memcpy(to + done, from + done, COPY_PIECE_BYTES);
        (void)madvise(from + done, COPY_PIECE_BYTES, MADV_DONTNEED);
    }
    memcpy(to + done, from + done, old_bytes - done);
    sdallocx(p, old_bytes, 0);
    return to;
}
static void heap_free(void *p, size_t bytes)
{
    sdallocx(p, bytes, 0);
}
static void *heap_alloc_aligned(size_t align, size_t bytes)
{
    return mallocx(bytes, MALLOCX_ALIGN(align));
}
static void heap_free_aligned(void *p, size_t align, size_t bytes)
{
    sdallocx(p, bytes, MALLOCX_ALIGN(align));
}
static size_t heap_good_size_aligned(size_t align, size_t bytes)
{
    return nallocx(bytes, MALLOCX_ALIGN(align));
}
static void heap_check_classes(void)
{
    static const size_t samples[] = {1, 8, 9, 16, 17, 100, 129, 1025, 5000, 14337, 70000, 3u << 20};
    for (size_t i = 0; i < COUNT_OF(samples); i++) {
        assert(nallocx(samples[i], 0) == mem__class_bytes(samples[i]));
    }
}
static uint64_t heap_stat(const char *name)
{
    size_t value = 0, value_bytes = sizeof value;
    return mallctl(name, &value, &value_bytes, NULL, 0) == 0 ? value : 0;
}
static void heap_stats(struct mem_stats *out)
{
    uint64_t epoch = 1;
    size_t epoch_bytes = sizeof epoch;
    /* This refreshes jemalloc's sums. */
    (void)mallctl("epoch", &epoch, &epoch_bytes, &epoch, sizeof epoch);
    out->allocated_bytes = heap_stat("stats.allocated");
    out->active_bytes = heap_stat("stats.active");
    out->resident_bytes = heap_stat("stats.resident");
    out->mapped_bytes = heap_stat("stats.mapped");
    out->retained_bytes = heap_stat("stats.retained");
}
static void heap_release(void)
{
    char name[32];
    (void)snprintf(name, sizeof name, "arena.%u.purge", (unsigned)MALLCTL_ARENAS_ALL);
    (void)mallctl(name, NULL, NULL, NULL, 0);
}
static void heap_purge(void)
{
    (void)mallctl("thread.tcache.flush", NULL, NULL, NULL, 0);
    heap_release();
}
void mem_disable_thread_cache(void)
{
    (void)mallctl("thread.tcache.enabled", NULL, NULL, &(bool){false}, sizeof(bool));
}
static void heap_report(void (*write)(void *ctx, const char *text), void *ctx)
{
    malloc_stats_print(write, ctx, NULL);
}

/* The answer to experimental.utilization.query. A slab is jemalloc's run of pages, and a bin has all slabs of one size. */
struct utilization {
    void *next_slab;
    size_t free, blocks, slab_bytes, bin_free, bin_blocks;
};
/* Returns true if the block should move. As in Redis, it should if its slab is emptier than the
 * other slabs of its bin. */
static bool is_badly_placed(void *p, size_t bytes)
{
    static _Thread_local size_t mib[3], mib_len;
    struct utilization u;
    uint8_t *dense = dense_answers_of(bytes);
    size_t len = sizeof u;
    if (mib_len == 0) {
        mib_len = COUNT_OF(mib);
        (void)mallctlnametomib("experimental.utilization.query", mib, &mib_len);
    }
    if (mallctlbymib(mib, mib_len, &u, &len, &p, sizeof p) != 0) return false;
    if (u.bin_free < 2 * u.blocks ||
        (mem__is_thrifty && (u.bin_free < u.bin_blocks / 16 || u.bin_free * bytes < 128u << 10))) {
        if (*dense < DENSE_IN_A_ROW) ++*dense;
        return false;
    }
    *dense = 0;
    if (u.free == 0) return false;
    if ((uintptr_t)p - (uintptr_t)u.next_slab < u.slab_bytes) return false;
    return (u.blocks - u.free) * u.bin_blocks * 8 <= (u.bin_blocks - u.bin_free) * u.blocks * 9;
}
/* Returns the flag for the block's own arena, which has the holes. Another would take new pages. */
static int arena_flag_of(void *p)
{
    static _Thread_local size_t mib[2], mib_len;
    unsigned arena;
    if (mib_len == 0) {
        mib_len = COUNT_OF(mib);
        (void)mallctlnametomib("arenas.lookup", mib, &mib_len);
    }
    if (mallctlbymib(mib, mib_len, &arena, &(size_t){sizeof arena}, &p, sizeof p) != 0) return 0;
    return MALLOCX_ARENA(arena);
}
/* A move bypasses the thread's cache, which would hand out the freed block again. Returns NULL if the
 * block stays. */
static void *heap_begin_move(void *p, size_t bytes)
{
    bytes = mem__class_bytes(bytes);
    void *to = mem__may_move(p, bytes) && is_badly_placed(p, bytes)
                   ? mallocx(bytes, MALLOCX_TCACHE_NONE | arena_flag_of(p))
                   : NULL;
    return to != NULL ? memcpy(to, p, bytes) : NULL;
}
static void heap_end_move(void *p, size_t bytes)
{
    sdallocx(p, mem__class_bytes(bytes), MALLOCX_TCACHE_NONE);
}

static const char heap_name[] = "jemalloc";
static bool heap_background(bool on)
{
    return mallctl("background_thread", NULL, NULL, &on, sizeof on) == 0;
}

#endif

/* ---- counters */

static void thread_leave(void *unused)
{
    (void)unused;
    struct mem__thread *t = &mem__self;
    pthread_mutex_lock(&threads_lock);
    for (uint32_t i = 0; i < MEM__COUNTERS; i++) {
        ended[i] += atomic_load_explicit(&t->live[i], memory_order_relaxed);
        atomic_store_explicit(&t->live[i], 0, memory_order_relaxed);
    }
    if (t->prev != NULL)
        t->prev->next = t->next;
    else
        threads = t->next;
    if (t->next != NULL) t->next->prev = t->prev;
    t->prev = t->next = NULL;
    /* If a later thread destructor frees memory, the thread is added to the list and removed
     * again. */
    t->listed = false;
    pthread_mutex_unlock(&threads_lock);
}

static void thread_key_make(void)
{
    int err = pthread_key_create(&thread_key, thread_leave);
    assert(err == 0);
    heap_check_classes();
}

void mem__thread_enter(void)
{
    struct mem__thread *t = &mem__self;
    pthread_once(&thread_key_once, thread_key_make);
    int err = pthread_setspecific(thread_key, t);
    assert(err == 0);
    pthread_mutex_lock(&threads_lock);
    t->prev = NULL;
    t->next = threads;
    if (threads != NULL) threads->prev = t;
    threads = t;
    t->listed = true;
    pthread_mutex_unlock(&threads_lock);
}

static uint64_t counter_sum(uint32_t counter)
{
    pthread_mutex_lock(&threads_lock);
    int64_t sum = ended[counter];
    for (struct mem__thread *t = threads; t != NULL; t = t->next) {
        sum += atomic_load_explicit(&t->live[counter], memory_order_relaxed);
    }
    pthread_mutex_unlock(&threads_lock);
    /* The sum can be negative if one thread's free is read but another thread's matching allocation
     * is not. */
    return sum > 0 ? (uint64_t)sum : 0;
}

uint64_t mem_live_bytes(enum mem_tag tag)
{
    assert(tag < MEM_TAG_COUNT);
    return counter_sum(tag) + (tag == MEM_DATA ? counter_sum(MEM__SLAB) : 0);
}

static void read_thread(const struct mem__thread *t, int64_t out[static MEM__LIVE_COUNTERS])
{
    for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
        out[i] = atomic_load_explicit(&t->live[i], memory_order_relaxed);
}

static int64_t values_in(const int64_t live[static MEM__LIVE_COUNTERS])
{
    return live[MEM_DATA] + live[MEM_TABLE] + live[MEM_ENGINE] + live[MEM__SLAB];
}

int64_t mem__read_live(int64_t out[static MEM__LIVE_COUNTERS])
{
    int64_t live[MEM__LIVE_COUNTERS], aside = 0;
    pthread_mutex_lock(&threads_lock);
    memcpy(out, ended, MEM__LIVE_COUNTERS * sizeof *out);
    for (struct mem__thread *t = threads; t != NULL; t = t->next) {
        read_thread(t, live);
        for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
            out[i] += live[i];
        if (t->builds_aside) aside += max_i64(values_in(live) - t->aside_from, 0);
    }
    pthread_mutex_unlock(&threads_lock);
    return aside;
}

void aside_begin(void)
{
    int64_t live[MEM__LIVE_COUNTERS];
    read_thread(&mem__self, live);
    atomic_store_explicit(&mem__self.aside_from, values_in(live), memory_order_relaxed);
    atomic_store_explicit(&mem__self.builds_aside, true, memory_order_release);
}

void aside_end(void)
{
    atomic_store_explicit(&mem__self.builds_aside, false, memory_order_release);
}

int64_t aside_bytes(void)
{
    int64_t live[MEM__LIVE_COUNTERS];
    return mem__read_live(live);
}

static uint64_t live_sum_without(uint32_t left_out)
{
    int64_t live[MEM__LIVE_COUNTERS], sum = 0;
    mem__read_live(live);
    for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
        if (i != left_out) sum += live[i];
    return sum > 0 ? (uint64_t)sum : 0;
}

uint64_t mem_live_bytes_all(void)
{
    return live_sum_without(MEM__LIVE_COUNTERS);
}

uint64_t mem_limited_bytes(void)
{
    return live_sum_without(MEM_JOURNAL);
}

int64_t mem_thread_bytes(void)
{
    int64_t sum = 0;
    for (uint32_t i = 0; i < MEM__LIVE_COUNTERS; i++)
        sum += atomic_load_explicit(&mem__self.live[i], memory_order_relaxed);
    return sum;
}

int64_t mem_thread_engine_bytes(void)
{
    return atomic_load_explicit(&mem__self.live[MEM_ENGINE], memory_order_relaxed);
}

int64_t mem_thread_data_bytes(void)
{
    const struct mem__thread *t = &mem__self;
    return atomic_load_explicit(&t->live[MEM_DATA], memory_order_relaxed) +
           atomic_load_explicit(&t->live[MEM_TABLE], memory_order_relaxed) +
           atomic_load_explicit(&t->live[MEM__SLAB], memory_order_relaxed);
}

void mem_retag(enum mem_tag from, enum mem_tag to, int64_t bytes)
{
    mem__count(from, -bytes);
    mem__count(to, bytes);
}

const char *mem_tag_name(enum mem_tag tag)
{
    static const char *const names[MEM_TAG_COUNT] = {
        [MEM_BASE] = "base",       [MEM_RT] = "rt",     [MEM_CONN] = "conn",
        [MEM_REPLY] = "reply",     [MEM_DATA] = "data", [MEM_TABLE] = "table",
        [MEM_JOURNAL] = "journal", [MEM_EXEC] = "exec", [MEM_NODE] = "node",
        [MEM_CLUSTER] = "cluster", [MEM_RAFT] = "raft", [MEM_SCRIPT] = "script",
        [MEM_ENGINE] = "engine",   [MEM_TEST] = "test",
    };
    assert(tag < MEM_TAG_COUNT);
    return names[tag];
}

/* ---- fault injection */

#ifdef MOON_TEST
/* Counts down to the allocation that fails. It is 0 when no fault is armed or the fault has
 * fired. */
static _Thread_local uint32_t fault_nth;
static _Thread_local bool fault_fired;

void mem_fault_arm(uint32_t nth)
{
    assert(nth > 0);
    fault_nth = nth;
    fault_fired = false;
}

bool mem_fault_disarm(void)
{
    bool fired = fault_fired;
    fault_nth = 0;
    fault_fired = false;
    return fired;
}

bool mem__fault(void)
{
    if (fault_nth == 0 || veto__is_undoing()) return false;
    fault_nth--;
    if (fault_nth != 0) return false;
    fault_fired = true;
    return true;
}
#endif

void mem_die(size_t bytes)
{
    (void)dprintf(STDERR_FILENO, "out of memory: cannot allocate %zu bytes\n", bytes);
    abort();
}

/* ---- allocation */

/* A graph query may be suspended on one thread and resumed on another. If these functions were inlined into it at link time,
 * the compiler could keep the address of the first thread's counters. */
#define USES_THREAD_COUNTERS __attribute__((noinline))

USES_THREAD_COUNTERS void mem__note_as_work(int64_t bytes)
{
    if (mem__self.builds_aside) mem__self.aside_from += bytes;
}

static void *count_new(enum mem_tag tag, void *p, size_t class_bytes)
{
    if (likely(p != NULL)) mem__count(tag, (int64_t)class_bytes);
    return p;
}

/* ---- Blocks that are charged to a workspace (account.h)
 *
 * Such a block has the address of its account behind the bytes of its size class, and so
 * it lies in a larger class. That tells it from other blocks, which need no header. */

static inline bool may_be_charged(enum mem_tag tag)
{
    return unlikely(atomic_load_explicit(&account__is_in_use, memory_order_relaxed)) &&
           (tag == MEM_CONN || tag == MEM_REPLY || tag == MEM_EXEC);
}

static struct account *charge_of(void *p, size_t bytes)
{
    struct account *to = NULL;
    if (p != NULL && malloc_usable_size(p) > mem__class_bytes(bytes))
        memcpy(&to, (uint8_t *)p + mem__class_bytes(bytes), sizeof(struct account *));
    return to;
}

static size_t block_bytes(size_t bytes, struct account *to)
{
    return to != NULL ? mem__class_bytes(bytes) + sizeof(struct account *) : bytes + (bytes == 0);
}

static void count_block(enum mem_tag tag, size_t bytes, struct account *to, int64_t sign)
{
    int64_t change = sign * (int64_t)mem__class_bytes(block_bytes(bytes, to));
    mem__count(tag, change);
    if (to != NULL) account__charge(to, change);
}

/* Allocates or resizes a block. From now on it is charged to the workspace that the thread works
 * for, or to none. */
static USES_THREAD_COUNTERS void *resize_charged(enum mem_tag tag, void *p, size_t old_bytes,
                                                 size_t bytes)
{
    if (bytes > PTRDIFF_MAX / 2) return NULL;
    struct account *from = charge_of(p, old_bytes), *to = account__of(account__payer);
    void *moved = p == NULL ? heap_alloc(block_bytes(bytes, to))
                            : heap_resize(p, mem__class_bytes(block_bytes(old_bytes, from)),
                                          block_bytes(bytes, to));
    if (moved == NULL) return NULL;
    if (to != NULL)
        memcpy((uint8_t *)moved + mem__class_bytes(bytes), &to, sizeof(struct account *));
    if (p != NULL) count_block(tag, old_bytes, from, -1);
    count_block(tag, bytes, to, 1);
    return moved;
}

static USES_THREAD_COUNTERS void free_charged(enum mem_tag tag, void *p, size_t bytes)
{
    struct account *from = charge_of(p, bytes);
    count_block(tag, bytes, from, -1);
    heap_free(p, block_bytes(bytes, from));
}

void account_disown(void *p, size_t bytes)
{
    struct account *from = account__is_in_use ? charge_of(p, bytes) : NULL,
                   *to = account__nobodys();
    if (from == NULL || from == to) return;
    account__charge(from, -(int64_t)mem__class_bytes(block_bytes(bytes, from)));
    memcpy((uint8_t *)p + mem__class_bytes(bytes), &to, sizeof(struct account *));
}

/* ---- All blocks */

#define LARGE_DATA_BYTES (1u << 20)
#define PADDED_BYTES_MIN (16u << 10)
_Thread_local void (*mem_before_large_data)(size_t bytes);

static inline void announce(enum mem_tag tag, size_t bytes)
{
    if (unlikely(bytes >= LARGE_DATA_BYTES) && tag == MEM_DATA && mem_before_large_data != NULL)
        mem_before_large_data(bytes);
}

USES_THREAD_COUNTERS void *mem__alloc(enum mem_tag tag, size_t bytes)
{
    if (may_be_charged(tag) && account__payer != 0) return resize_charged(tag, NULL, 0, bytes);
    if (unlikely(bytes > PTRDIFF_MAX)) return NULL;
    announce(tag, bytes);
    void *p = unlikely(tag == MEM_ENGINE && bytes >= PADDED_BYTES_MIN)
                  ? heap_alloc_unpadded(bytes)
                  : heap_alloc(bytes + (bytes == 0));
    return count_new(tag, p, mem__class_bytes(bytes));
}

/* Pages that are allocated and not yet resident hide as many holes, and one small request can touch them
 * all. So on a node with quotas, a zeroed block is resident at once. */
static USES_THREAD_COUNTERS void *zalloc_raw(enum mem_tag tag, size_t bytes)
{
    if (unlikely(account__is_in_use)) {
        void *p = mem__alloc(tag, bytes);
        return p != NULL ? memset(p, 0, bytes) : NULL;
    }
    if (unlikely(bytes > PTRDIFF_MAX)) return NULL;
    announce(tag, bytes);
    return count_new(tag, heap_zalloc(bytes + (bytes == 0)), mem__class_bytes(bytes));
}

/* A size that a client chose must go to mem_try_…, or be admitted by the work budget first. The WAL bounds its own buffers. */
static COLD void check_large(enum mem_tag tag, size_t old_bytes, size_t bytes)
{
    static atomic_bool has_warned;
    /* Near the limit, this returns freed pages to the kernel first. */
    if (bytes > old_bytes) (void)headroom_has(bytes - old_bytes);
    if (tag == MEM_JOURNAL || budget__explains(old_bytes, bytes)) return;
    if (!atomic_exchange(&has_warned, true))
        log_warning("memory",
                    "a block of %zu bytes (%s) was allocated outside the work budget. This is a "
                    "bug: please report it, with the output of SLOWLOG GET",
                    bytes, mem_tag_name(tag));
    assert_slow(false); /* Only a test build ends here. */
}

static inline void check_size(enum mem_tag tag, size_t old_bytes, size_t bytes)
{
    if (unlikely(bytes > UNCHECKED_BYTES_MAX)) check_large(tag, old_bytes, bytes);
}

static void *resize_raw(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes);

/* Repeats an allocation that must not fail. Under a limit on address space, the pages that other
 * threads have just freed may be all that is in its way. */
static COLD void *resize_or_die(enum mem_tag tag, void *p, size_t old_bytes, size_t bytes)
{
    heap_release();
    void *moved = resize_raw(tag, p, old_bytes, bytes);
    if (moved == NULL) mem_die(bytes);
    return moved;
}

void *mem_alloc(enum mem_tag tag, size_t bytes)
{
    check_size(tag, 0, bytes);
    void *p = mem__alloc(tag, bytes);
    return likely(p != NULL) ? p : resize_or_die(tag, NULL, 0, bytes);
}

void *mem_zalloc(enum mem_tag tag, size_t bytes)
{
    check_size(tag, 0, bytes);
    void *p = zalloc_raw(tag, bytes);
    return likely(p != NULL) ? p : memset(resize_or_die(tag, NULL, 0, bytes), 0, bytes);
}

USES_THREAD_COUNTERS void *mem_try_alloc(enum mem_tag tag, size_t bytes)
{
    if (unlikely(mem__fault()) || veto__refuses(tag, bytes)) return NULL;
    void *p = mem__alloc(tag, bytes);
    veto__settle(bytes);
    return likely(p != NULL) || !veto__is_undoing() ? p : resize_or_die(tag, NULL, 0, bytes);
}

USES_THREAD_COUNTERS void *mem_try_zalloc(enum mem_tag tag, size_t bytes)
{
    if (unlikely(mem__fault()) || veto__refuses(tag, bytes)) return NULL;
    void *p = zalloc_raw(tag, bytes);
    veto__settle(bytes);
    return likely(p != NULL) || !veto__is_undoing() ? p : mem_zalloc(tag, bytes);
}

USES_THREAD_COUNTERS void *mem_alloc_aligned(enum mem_tag tag, size_t align, size_t bytes)
{
    assert(align >= sizeof(void *));
    assert((align & (align - 1)) == 0);
    assert(bytes > 0);
    check_size(tag, 0, bytes);
    void *p = heap_alloc_aligned(align, bytes);
    if (unlikely(p == NULL)) mem_die(bytes);
    mem__count(tag, (int64_t)heap_good_size_aligned(align, bytes));
    return p;
}

static USES_THREAD_COUNTERS void *resize_raw(enum mem_tag tag, void *p, size_t old_bytes,
                                             size_t new_bytes)
{
    if (p == NULL) return mem__alloc(tag, new_bytes);
    if (may_be_charged(tag)) return resize_charged(tag, p, old_bytes, new_bytes);
    if (unlikely(new_bytes > PTRDIFF_MAX)) return NULL;
    size_t old_class = mem__class_bytes(old_bytes), new_class = mem__class_bytes(new_bytes);
#ifdef MOON_SANITIZE
    /* Under sanitizers the block always moves, so that a stale pointer is detected. */
    heap_check(p, old_bytes);
#else
    if (old_class == new_class) return p;
#endif
    if (new_class > old_class) announce(tag, new_class - old_class);
    void *moved = heap_resize(p, old_class, new_bytes + (new_bytes == 0));
    if (unlikely(moved == NULL)) return NULL;
    mem__count(tag, (int64_t)new_class - (int64_t)old_class);
    return moved;
}

void *mem_resize(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes)
{
    check_size(tag, old_bytes, new_bytes);
    void *moved = resize_raw(tag, p, old_bytes, new_bytes);
    return likely(moved != NULL) ? moved : resize_or_die(tag, p, old_bytes, new_bytes);
}

USES_THREAD_COUNTERS void *mem_try_resize(enum mem_tag tag, void *p, size_t old_bytes,
                                          size_t new_bytes)
{
    size_t more = new_bytes > old_bytes ? new_bytes - old_bytes : 0;
    if (unlikely(mem__fault()) || (more > 0 && veto__refuses(tag, more))) return NULL;
    void *moved = resize_raw(tag, p, old_bytes, new_bytes);
    veto__settle(more);
    return likely(moved != NULL) || !veto__is_undoing()
               ? moved
               : resize_or_die(tag, p, old_bytes, new_bytes);
}

static USES_THREAD_COUNTERS void free_raw(enum mem_tag tag, void *p, size_t bytes)
{
    if (may_be_charged(tag)) {
        free_charged(tag, p, bytes);
        return;
    }
    mem__count(tag, -(int64_t)mem__class_bytes(bytes));
    heap_free(p, bytes + (bytes == 0));
}

void mem_free(enum mem_tag tag, void *p, size_t bytes)
{
    if (p != NULL) free_raw(tag, p, bytes);
}

USES_THREAD_COUNTERS void mem_free_aligned(enum mem_tag tag, void *p, size_t align, size_t bytes)
{
    if (p == NULL) return;
    mem__count(tag, -(int64_t)heap_good_size_aligned(align, bytes));
    heap_free_aligned(p, align, bytes);
}

size_t mem_good_size(size_t bytes)
{
    return mem__class_bytes(bytes);
}

/* ---- totals */

void mem_stats_read(struct mem_stats *out)
{
    *out = (struct mem_stats){0};
    heap_stats(out);
    uint64_t runs_bytes = counter_sum(MEM__SLAB_RUNS), mapped_bytes = counter_sum(MEM__SLAB_MAPPED);
    if (mapped_bytes == 0) return; /* There are no slabs, or they are in a sanitizer's heap. */
    out->allocated_bytes += counter_sum(MEM__SLAB);
    out->active_bytes += runs_bytes;
    /* This is an upper bound, since the tail of a new run is untouched. */
    out->resident_bytes += runs_bytes;
    out->mapped_bytes += mapped_bytes;
}

void mem__read_statm(uint64_t bytes_out[static 3])
{
    char text[128];
    int fd = open("/proc/self/statm", O_RDONLY | O_CLOEXEC);
    ssize_t n = fd < 0 ? 0 : read(fd, text, sizeof text - 1);
    if (fd >= 0) close(fd);
    text[n > 0 ? n : 0] = 0;
    char *at = text;
    for (uint32_t i = 0; i < 3; i++)
        bytes_out[i] = strtoull(at, &at, 10) * (uint64_t)sysconf(_SC_PAGESIZE);
}

uint64_t mem_rss_bytes(void)
{
    uint64_t bytes[3];
    mem__read_statm(bytes);
    return bytes[1];
}

/* The WAL's buffers become resident only gradually, so half of their size is counted as in use. */
struct resident mem_resident(void)
{
    uint64_t bytes[3];
    mem__read_statm(bytes);
    uint64_t own = bytes[1] - bytes[2],
             live = mem_limited_bytes() + mem_live_bytes(MEM_JOURNAL) / 2;
#ifdef MOON_SANITIZE
    own = live + 1;
#endif
    return (struct resident){.bytes = own, .wasted = own > live ? own - live : 0};
}

/* Wakes a thread that returns free pages to the kernel on demand. jemalloc's own thread checks only
 * ten times a second, and in that time a few queries can free and reallocate the whole work budget
 * several times. */
static sem_t release_wanted;
static atomic_bool releaser_waits;

static void *release_when_wanted(void *unused)
{
    for (;;) {
        releaser_waits = true;
        while (sem_wait(&release_wanted) != 0)
            continue;
        heap_release();
    }
    return unused;
}

static void start_releaser(void)
{
    (void)sem_init(&release_wanted, 0, 0);
    int error = thread_start("release", release_when_wanted, NULL, NULL);
    /* If the thread cannot be started, jemalloc's own background thread does all the work. */
    (void)error;
}

void mem_release_soon(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    if (!has_background) return;
    (void)pthread_once(&once, start_releaser);
    if (releaser_waits && atomic_exchange(&releaser_waits, false)) (void)sem_post(&release_wanted);
}

_Thread_local struct moved mem_moved;

void mem_begin_moves(bool thrifty)
{
    mem__is_thrifty = thrifty;
    memset(dense_answers, 0, sizeof dense_answers);
}

bool mem__may_move(const void *p, size_t bytes)
{
    return bytes <= HEAP_SLAB_BYTES_MAX && (*dense_answers_of(bytes) < DENSE_IN_A_ROW ||
                                            (uintptr_t)p * UINT64_C(0x9e3779b97f4a7c15) >> 60 == 0);
}

void *mem__begin_move(void *p, size_t bytes)
{
    void *to = heap_begin_move(p, bytes);
    mem_moved.blocks += to != NULL;
    mem_moved.bytes += to != NULL ? bytes : 0;
    mem_moved.left_alone += to == NULL;
    return to;
}

void mem__end_move(void *p, size_t bytes)
{
    heap_end_move(p, bytes);
}

void *mem_copy_to_move(enum mem_tag tag, void *p, size_t bytes)
{
    return count_new(tag, mem__begin_move(p, bytes), mem__class_bytes(bytes));
}

void *mem_move(void *p, size_t bytes)
{
    void *to = p != NULL ? mem__begin_move(p, bytes) : NULL;
    if (to == NULL) return p;
    mem__end_move(p, bytes);
    return to;
}

const char *mem_allocator_name(void)
{
    return heap_name;
}

bool mem_background(bool on)
{
    bool done = heap_background(on);
    has_background = on && done;
    return done;
}

void mem_report(void (*write)(void *ctx, const char *text), void *ctx)
{
    heap_report(write, ctx);
}

void mem__release(void)
{
    heap_release();
}

void mem_purge(void)
{
    slab__purge();
    heap_purge();
}
