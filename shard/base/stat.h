/* shard/base/stat.h: counters, and log-linear latency histograms that can be merged (2 significant
 * digits, 1 ns to about 18 s). Only the owning thread writes them. Other threads may read at any
 * time: each number is consistent, but several numbers are not from the same moment. */
#ifndef MOON_BASE_STAT_H
#define MOON_BASE_STAT_H

#include <stdint.h>

/* ---- counters */

/* Adds to a counter that only this thread writes, with one plain instruction and no lock. For a
 * relaxed atomic load and store gcc would emit three instructions, and this runs eight times per
 * command. */
static inline void stat_bump(uint64_t *at, uint64_t n)
{
#if defined(__x86_64__) && !defined(MOON_SANITIZE)
    __asm__("addq %1, %0" : "+m"(*at) : "er"(n) : "cc");
#else
    __atomic_store_n(at, __atomic_load_n(at, __ATOMIC_RELAXED) + n, __ATOMIC_RELAXED);
#endif
}
static inline void stat_bump32(uint32_t *at, uint32_t n)
{
#if defined(__x86_64__) && !defined(MOON_SANITIZE)
    __asm__("addl %1, %0" : "+m"(*at) : "ir"(n) : "cc");
#else
    __atomic_store_n(at, __atomic_load_n(at, __ATOMIC_RELAXED) + n, __ATOMIC_RELAXED);
#endif
}
static inline void stat_set(uint64_t *at, uint64_t n)
{
    __atomic_store_n(at, n, __ATOMIC_RELAXED);
}
/* Reads a counter. Any thread may call this. */
static inline uint64_t stat_get(const uint64_t *at)
{
    return __atomic_load_n(at, __ATOMIC_RELAXED);
}
static inline uint32_t stat_get32(const uint32_t *at)
{
    return __atomic_load_n(at, __ATOMIC_RELAXED);
}

/* ---- histograms */

#define STAT_SUB_BITS 5 /* 32 steps for each power of two give an error of at most 3.2 %. */
#define STAT_BUCKETS ((35 - STAT_SUB_BITS + 1) << STAT_SUB_BITS)
struct stat_histogram {
    uint64_t count, sum_ns, max_ns;
    uint32_t bucket[STAT_BUCKETS];
};
void stat_add(struct stat_histogram *h, uint64_t ns);
/* Adds `from` to `into`. `from` may belong to another thread. */
void stat_merge(struct stat_histogram *into, const struct stat_histogram *from);
/* Returns the percentile in nanoseconds, as the upper edge of the bucket that contains it. */
uint64_t stat_percentile(const struct stat_histogram *h, double percent);
uint64_t stat_count_below(const struct stat_histogram *h, uint64_t ns);
void stat_clear(struct stat_histogram *h);

#endif
