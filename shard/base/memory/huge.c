/* shard/base/memory/huge.c: the thread "huge-pages". It asks the kernel which aligned ranges of 2 MiB
 * are resident throughout, and has each collapsed into one page. So resident memory does not grow,
 * and the allocators need not know: neither call changes an address or a byte.
 *
 * When an allocator returns a part of a huge page, the kernel keeps all of it until memory is short.
 * So the thread also splits the pages that were huge in its last pass and are no longer. */
#include "shard/base/memory/huge.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/auxv.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

#include "shard/base/buf.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/thread.h"

#define HUGE_BYTES (UINT64_C(2) << 20)
#define SMALL_BYTES 4096
#define USEFUL_BYTES (32u << 20) /* The TLB covers much of a smaller process. */
#define STACK_BYTES (256u << 10)
/* A collapse takes a CPU for up to milliseconds, and stops whoever touches its range or needs a new page.
 * So beside busy threads this one rests many times as long as it has worked. At 200, p99 rose by a quarter. */
#define REST_PER_COLLAPSE 2000
#define REST_PER_SCAN 200
#define COLLAPSES_NS (10 * SECOND_NS) /* Then the pass only looks for pages to split. */
#define IDLE_PART 50   /* The other threads are idle if they take less than this part of a CPU. */
#define SHRUNK_PART 64 /* So much may be freed before the thread hurries to split. */
#define JUDGED_NS 20000000
#define SECOND_NS INT64_C(1000000000)

/* ---- PAGEMAP_SCAN of Linux 6.7 and MADV_COLLAPSE, which Debian 12's headers lack */

#ifndef MADV_COLLAPSE
#define MADV_COLLAPSE 25
#endif
enum { IS_FILE = 4, IS_PRESENT = 8, IS_ZERO_PAGE = 32, IS_HUGE = 64 };
struct region {
    uint64_t start, end, categories;
};
struct scan {
    uint64_t size, flags, start, end, walk_end, regions, regions_max, pages_max;
    uint64_t inverted, required, any_of, returned;
};
#define SCAN_PAGES _IOWR('f', 16, struct scan)
#define REGIONS_MAX 300u /* More than 2 MiB can have, so that every scan gets beyond one range. */
#define SCANNED_PAGES_MAX 8192u /* A scan holds up mmap() and munmap(). */

bool huge_pages_come_on_request;

struct collapser {
    int pagemap;
    /* The addresses of the huge pages of the last pass and of this one, in rising order. */
    struct buf before, now;
    size_t before_done;
    bool has_left_work;
    uint32_t hurried_passes; /* These only split, and do not rest. */
    uint64_t most_rss_bytes; /* The most since the process last shrank. */
    bool was_alone;          /* The other threads were idle until judged_ns. */
    int64_t judged_ns, others_ns, works_since_ns, pass_began_ns;
};

/* ---- Pacing */

static int64_t read_ns(clockid_t clock)
{
    struct timespec t = {0};
    (void)clock_gettime(clock, &t);
    return t.tv_sec * SECOND_NS + t.tv_nsec;
}

/* If the process shrinks meanwhile, the kernel may keep what it has freed. The current pass may be
 * beyond those pages, so the next one hurries too. */
static void sleep_ns(struct collapser *c, int64_t ns)
{
    (void)nanosleep(&(struct timespec){ns / SECOND_NS, ns % SECOND_NS}, NULL);
    uint64_t rss = mem_rss_bytes();
    bool has_shrunk = rss < c->most_rss_bytes - c->most_rss_bytes / SHRUNK_PART;
    if (has_shrunk) c->hurried_passes = 2;
    if (has_shrunk || rss > c->most_rss_bytes) c->most_rss_bytes = rss;
}

static bool is_alone(struct collapser *c)
{
    int64_t now_ns = read_ns(CLOCK_MONOTONIC);
    if (now_ns - c->judged_ns < JUDGED_NS) return c->was_alone;
    int64_t others_ns = read_ns(CLOCK_PROCESS_CPUTIME_ID) - read_ns(CLOCK_THREAD_CPUTIME_ID);
    c->was_alone = (others_ns - c->others_ns) * IDLE_PART < now_ns - c->judged_ns;
    c->judged_ns = now_ns;
    c->others_ns = others_ns;
    return c->was_alone;
}

static void rest(struct collapser *c, int64_t per_work)
{
    int64_t ns = (read_ns(CLOCK_THREAD_CPUTIME_ID) - c->works_since_ns) * per_work;
    for (; ns > 0 && c->hurried_passes == 0 && !is_alone(c); ns -= SECOND_NS / 2)
        sleep_ns(c, min_i64(ns, SECOND_NS / 2));
    c->works_since_ns = read_ns(CLOCK_THREAD_CPUTIME_ID);
}

/* ---- One pass over the address space */

/* Lists the resident anonymous memory from *at on, and moves *at to the first range that the list does
 * not cover whole. Returns the number of regions, or -1. */
static int find_resident(const struct collapser *c, uint64_t *at, uint64_t end, struct region *out,
                         uint32_t most)
{
    /* To tell files apart the kernel must look at each page, which only the last check is worth. */
    uint64_t excluded = most == 1 ? IS_FILE | IS_ZERO_PAGE : IS_ZERO_PAGE;
    struct scan scan = {.size = sizeof scan,
                        .start = *at,
                        .end = end,
                        .regions = (uintptr_t)out,
                        .regions_max = most,
                        .pages_max = SCANNED_PAGES_MAX,
                        .inverted = excluded,
                        .required = excluded | IS_PRESENT,
                        .returned = IS_HUGE};
    int count = ioctl(c->pagemap, SCAN_PAGES, &scan);
    *at = scan.walk_end & ~(HUGE_BYTES - 1);
    return count;
}

static bool is_still_resident(const struct collapser *c, uint64_t range)
{
    struct region r = {0};
    return find_resident(c, &range, range + HUGE_BYTES, &r, 1) == 1 &&
           r.end - r.start == HUGE_BYTES;
}

/* For a moment the range is in memory twice. */
static bool collapse(struct collapser *c, uint64_t range)
{
    if (c->has_left_work || c->hurried_passes > 0 ||
        read_ns(CLOCK_MONOTONIC) - c->pass_began_ns > COLLAPSES_NS ||
        !headroom_has(headroom_reserve() + HUGE_BYTES)) {
        c->has_left_work = true;
        return false;
    }
    if (!is_still_resident(c, range)) return false;
    bool is_done = madvise((void *)(uintptr_t)range, HUGE_BYTES, MADV_COLLAPSE) == 0;
    /* The machine or the container has no huge page to spare. Other errors concern only this range. */
    if (!is_done && (errno == ENOMEM || errno == EBUSY)) c->has_left_work = true;
    rest(c, REST_PER_COLLAPSE);
    return is_done;
}

/* Splits the former huge pages below `next`, which is the next one that is whole. MADV_COLD does that
 * to a page that is mapped in part. */
static void split_below(struct collapser *c, uint64_t next)
{
    for (uint64_t range; c->before_done < c->before.len; c->before_done += sizeof range) {
        memcpy(&range, c->before.data + c->before_done, sizeof range);
        if (range > next) return;
        if (range < next) (void)madvise((void *)(uintptr_t)range, HUGE_BYTES, MADV_COLD);
    }
}

static void visit(struct collapser *c, const struct region *r)
{
    uint64_t range = (r->start + HUGE_BYTES - 1) & ~(HUGE_BYTES - 1);
    for (; range + HUGE_BYTES <= r->end; range += HUGE_BYTES) {
        if (!buf_try_room(&c->now, sizeof range)) return;
        if (!(r->categories & IS_HUGE) && !collapse(c, range)) continue;
        buf_add(&c->now, &range, sizeof range);
        split_below(c, range);
    }
}

/* Returns false if the kernel cannot list pages. */
static bool pass(struct collapser *c)
{
    struct region regions[REGIONS_MAX];
    /* Those bytes are on the first thread's stack, which is above all other mappings. */
    uint64_t end = getauxval(AT_RANDOM) & ~(HUGE_BYTES - 1);
    c->has_left_work = false;
    c->pass_began_ns = read_ns(CLOCK_MONOTONIC);
    c->works_since_ns = read_ns(CLOCK_THREAD_CPUTIME_ID);
    for (uint64_t at = 0; at < end; rest(c, REST_PER_SCAN)) {
        int count = find_resident(c, &at, end, regions, REGIONS_MAX);
        if (count < 0) return false;
        for (int i = 0; i < count; i++)
            visit(c, &regions[i]);
    }
    split_below(c, UINT64_MAX);
    if (c->hurried_passes > 0) c->hurried_passes--;
    buf_free(&c->before);
    c->before = c->now;
    c->before_done = 0;
    buf_init(&c->now, MEM_BASE);
    return true;
}

/* ---- The thread */

/* Returns a number that grows with each page that the process gains or loses. */
static int64_t pages_changed(void)
{
    struct rusage usage = {0};
    (void)getrusage(RUSAGE_SELF, &usage);
    return 2 * usage.ru_minflt - (int64_t)(mem_rss_bytes() / SMALL_BYTES);
}

static void *run(void *unused)
{
    struct collapser c = {.pagemap = open("/proc/self/pagemap", O_RDONLY | O_CLOEXEC),
                          .before.tag = MEM_BASE,
                          .now.tag = MEM_BASE};
    if (c.pagemap < 0) return unused;
    mem_disable_thread_cache();
    (void)is_alone(&c); /* This only begins the time that the next call judges. */
    for (int64_t seen = INT64_MIN;;) {
        sleep_ns(&c, SECOND_NS);
        int64_t changed = pages_changed();
        if (changed == seen && !c.has_left_work && c.hurried_passes == 0) continue;
        seen = changed;
        if (!pass(&c)) break;
    }
    buf_free(&c.before);
    buf_free(&c.now);
    (void)close(c.pagemap);
    return unused;
}

static bool is_limited(unsigned resource)
{
    struct rlimit l;
    return getrlimit(resource, &l) != 0 || l.rlim_cur != RLIM_INFINITY;
}

void huge_pages_start_if_useful(void)
{
    static bool has_started;
    if (has_started || !huge_pages_come_on_request || getpagesize() != SMALL_BYTES ||
        mem_live_bytes_all() < USEFUL_BYTES || mem_rss_bytes() < USEFUL_BYTES)
        return;
    /* jemalloc maps an arena for a new thread, and crashes if the address space is used up. */
    if (is_limited(RLIMIT_AS) || is_limited(RLIMIT_DATA)) return;
    struct thread_opts opts = {.stack_bytes = STACK_BYTES, .priority = THREAD_BATCH};
    has_started = thread_start_with("huge-pages", run, NULL, NULL, opts) == 0;
}
