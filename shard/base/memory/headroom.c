/* The allocator's counters say what is allocated, and the kernel says what else the process takes.
 * The kernel is asked again whenever the counters have moved, because a node that loads or indexes
 * can fill its memory within a fraction of a second. */
#include "shard/base/memory/headroom.h"

#include <sys/resource.h>

#include "shard/base/cgroup.h"
#include "shard/base/mem_priv.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"

#define LOOKS 128u /* The kernel is asked this often while the memory fills up. */
#define LARGE_BACKLOG_BYTES (16u << 20)
#define BURST_BYTES (64u << 20) /* What one loop iteration may add to the WAL and the backlog. */
#define UNASKED_BYTES (512u << 10)
#define UNSEEN_BYTES (384u << 10)
#define WATCH_NS UINT64_C(4000000)
#define SHORT_WATCH_NS UINT64_C(1000000)
#define KERNEL_WATCH_NS UINT64_C(40000000)
#define UNSENT_PART 8192u
#define ELEMENT_PART 32u /* Three copies of an element must fit beside a full node's data. */

_Atomic uint64_t headroom_has_ceiling;
static _Atomic uint64_t gap = PTRDIFF_MAX;
static _Atomic uint64_t granted, live_at_look, waste, watched_ns;
static _Atomic uint64_t widest_gap; /* Since freed pages were last returned to the kernel. */
static _Atomic int64_t left_at_look = INT64_MAX;
static _Atomic uint64_t kernel_bytes, kernel_watched_ns;
static _Atomic bool counts_mappings, is_in_cgroup;

static uint64_t minus(uint64_t a, uint64_t b)
{
    return a > b ? a - b : 0;
}

struct pages headroom_read_pages(void)
{
    uint64_t bytes[3];
    mem__read_statm(bytes);
    return (struct pages){bytes[0], bytes[1], bytes[2]};
}

static bool is_limit_of(unsigned resource, uint64_t bytes)
{
    struct rlimit l;
    return getrlimit(resource, &l) == 0 && l.rlim_cur == bytes;
}

static uint64_t usable_bytes(void)
{
    return memory_budget.process_bytes / 16 * 15;
}

/* A container may leave less than maxmemory-work beside the data, and requests that have begun still grow. */
static bool does_work_fill_process(int64_t left)
{
    if (left >= (int64_t)headroom_reserve()) return false;
    struct memory_use use = budget_use();
    return use.work > budget_limit(use) / 2 && (int64_t)use.work > left;
}

/* Stacks, mappings that are never resident and the pages of files use up a limit on address space.
 * They do not count under a cgroup's limit. Blocks that are allocated and not yet touched are in
 * `live`, so they must not also lower the limit. */
static void look(void)
{
    struct pages pages = headroom_read_pages();
    uint64_t limit = granted, live = mem_live_bytes_all();
    bool is_of_space = is_limit_of(RLIMIT_AS, limit) || is_limit_of(RLIMIT_DATA, limit);
    counts_mappings = is_of_space;
    if (is_of_space) {
        struct mem_stats heap;
        mem_stats_read(&heap);
        pages.resident = min_u64(max_u64(pages.resident, live), pages.mapped);
        limit = 1 + minus(limit - 1, minus(pages.mapped - pages.resident, heap.retained_bytes));
    } else {
        pages.resident -= pages.of_files;
    }
    memory_budget.process_bytes = limit;
    uint64_t kernel = kernel_bytes;
    waste = minus(pages.resident, live) + kernel;
    live_at_look = live;
    left_at_look = granted == 0 ? INT64_MAX : (int64_t)usable_bytes() - (int64_t)(live + waste);
    gap = granted == 0 ? PTRDIFF_MAX
                       : minus(limit - limit / HEADROOM_LAST_PART, pages.resident + kernel);
    if (gap > widest_gap) widest_gap = gap;
    account_all_are_full = does_work_fill_process(left_at_look);
}

void headroom_refresh(void)
{
    mem__release();
    widest_gap = 0;
    look();
}

void headroom_set_limit(uint64_t granted_bytes)
{
    granted = granted_bytes;
    is_in_cgroup = granted_bytes == cgroup_memory_limit();
    kernel_bytes = is_in_cgroup ? cgroup_kernel_bytes() : 0;
    look();
}

static bool is_within_limit(uint64_t bytes)
{
    return bytes <= usable_bytes();
}

/* Returns the allocated bytes, and asks the kernel again if they have moved. */
static uint64_t read_live(void)
{
    uint64_t live = mem_live_bytes_all(), was = live_at_look;
    if (minus(live, was) + minus(was, live) > granted / LOOKS) look();
    return live;
}

uint64_t headroom_left(void)
{
    if (granted == 0) return PTRDIFF_MAX;
    uint64_t live = read_live();
    return minus(usable_bytes(), live + waste);
}

bool headroom_has(size_t more)
{
    if (granted == 0) return true;
    uint64_t live = read_live();
    if (is_within_limit(live + waste + more)) return true;
    if (!is_within_limit(live + more)) return false;
    headroom_refresh();
    return is_within_limit(live + waste + more);
}

bool headroom_has_copies(size_t copies, size_t bytes)
{
    return likely(bytes <= UNASKED_BYTES) || headroom_has(copies * bytes);
}

bool headroom_fits_pages(size_t more)
{
    if (more <= headroom_left()) return true;
    look();
    if (more <= gap) return true;
    headroom_refresh();
    return more <= gap;
}

/* Under a limit on address space, the gap already leaves out what is not yet touched. */
bool headroom_fits_block(size_t more)
{
    uint64_t limit = granted;
    return limit == 0 ||
           ((counts_mappings || mem_limited_bytes() + more <= limit - limit / HEADROOM_LAST_PART) &&
            headroom_fits_pages(more));
}

int64_t headroom_below_ceiling(void)
{
    uint64_t live = read_live(), limit = memory_budget.process_bytes, wasted = waste;
    return (int64_t)(limit / 8 * 7 - (wasted < limit / 2 ? wasted : limit / 2)) - (int64_t)live;
}

uint64_t headroom_reserve(void)
{
    uint64_t part = memory_budget.process_bytes / 8;
    return part < BURST_BYTES ? part : BURST_BYTES;
}

/* With a ceiling, the process counts as short of memory before all writes are refused. */
static int64_t left_for_work(void)
{
    if (!headroom_has_ceiling) return left_at_look;
    return left_at_look - (int64_t)(memory_budget.process_bytes / 16 + headroom_reserve() / 4);
}

/* Blocks that are freed and allocated in turn make the process grow, although the counters stand
 * still. So does capacity that is touched at last. */
static void follow(void)
{
    if (headroom_left() >= headroom_reserve()) return;
    look();
    if (headroom_is_short(left_for_work()) && gap + granted / LOOKS / 2 < widest_gap)
        headroom_refresh();
}

void headroom_note_growth(size_t bytes)
{
    static _Thread_local size_t unseen_bytes;
    if (likely((unseen_bytes += bytes) < UNSEEN_BYTES)) return;
    unseen_bytes = 0;
    follow();
}

void headroom_watch(uint64_t now_ns)
{
    static _Atomic uint64_t followed_ns;
    if (granted == 0 || now_ns < followed_ns + SHORT_WATCH_NS) return;
    followed_ns = now_ns;
    if (now_ns < watched_ns + WATCH_NS) {
        if (headroom_is_short(left_at_look)) follow();
        return;
    }
    watched_ns = now_ns;
    if (headroom_left() >= 2 * headroom_reserve()) return;
    if (is_in_cgroup && now_ns >= kernel_watched_ns + KERNEL_WATCH_NS) {
        kernel_watched_ns = now_ns;
        kernel_bytes = cgroup_kernel_bytes();
    }
    look();
    /* This gives freed pages back to the kernel before the process counts as short. */
    if (!headroom_is_short(left_for_work())) return;
    headroom_refresh();
}

int64_t headroom_lately(void)
{
    return left_at_look;
}

uint64_t headroom_waste_lately(void)
{
    return minus(waste, kernel_bytes);
}

uint64_t headroom_gap(void)
{
    return minus(gap, headroom_has_ceiling ? memory_budget.process_bytes / 16 : 0);
}

bool headroom_is_tight(void)
{
    return left_for_work() < (int64_t)headroom_reserve();
}

bool headroom_is_spent(void)
{
    return unlikely(left_at_look < 0) &&
           !headroom_fits_pages(memory_budget.process_bytes / 16 -
                                memory_budget.process_bytes / HEADROOM_LAST_PART);
}

bool headroom_is_gone(void)
{
    if (likely(gap > 0)) return false;
    headroom_refresh();
    return gap == 0;
}

bool headroom_is_short(int64_t left)
{
    return left < (int64_t)headroom_reserve() / 2;
}

bool headroom_lacks_for_backlog(uint64_t bytes)
{
    return unlikely(bytes >= LARGE_BACKLOG_BYTES) && !headroom_has(headroom_reserve());
}

size_t headroom_element_max(void)
{
    return granted == 0 ? PTRDIFF_MAX : max_u64(granted / ELEMENT_PART, ELEMENT_MAX_LEAST);
}

uint32_t headroom_unsent_max(void)
{
    return is_in_cgroup ? (uint32_t)min_u64(granted / UNSENT_PART, INT32_MAX) : 0;
}

bool headroom_may_map(size_t bytes)
{
    if (!counts_mappings) return true;
    look();
    return headroom_has(bytes);
}
