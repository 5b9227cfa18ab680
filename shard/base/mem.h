/* shard/base/mem.h: the one door to the heap: tagged and counted allocation over jemalloc, and the
 * slabs that records live in. Sizes are given back at free, so nothing is stored per block.
 * mem_… abort on failure (small, fixed sizes); mem_try_… may fail (client-sized).
 * Counters are per thread (no atomics on the path); mem_live_bytes() sums all threads. */
#ifndef MOON_BASE_MEM_H
#define MOON_BASE_MEM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shard/base/attr.h"

enum mem_tag {
    MEM_BASE,
    MEM_RT,    /* The reactor, rings and mailboxes. */
    MEM_CONN,  /* Connections and their buffers. */
    MEM_REPLY, /* Replies that are being sent. */
    MEM_DATA,  /* What users have stored: records, blobs and collections, with their slabs. */
    MEM_TABLE, /* Hash tables and their directories. */
    MEM_JOURNAL,
    MEM_EXEC,    /* Scratch memory, sessions and registries. */
    MEM_NODE,    /* The configuration, logs and statistics. */
    MEM_CLUSTER, /* The topology, slot maps, and links between nodes. */
    MEM_RAFT,    /* The Raft log's entries, and libraft's heap. */
    MEM_SCRIPT,  /* Lua states and scripts. */
    MEM_ENGINE,  /* Indexes, and whatever else engines keep. */
    MEM_TEST,
    MEM_TAG_COUNT
};

void *mem_alloc(enum mem_tag tag, size_t bytes) __attribute__((malloc, returns_nonnull));
void *mem_zalloc(enum mem_tag tag, size_t bytes) __attribute__((malloc, returns_nonnull));
MUST_CHECK void *mem_try_alloc(enum mem_tag tag, size_t bytes);
MUST_CHECK void *mem_try_zalloc(enum mem_tag tag, size_t bytes);
void *mem_alloc_aligned(enum mem_tag tag, size_t align, size_t bytes);
/* As realloc; old_bytes as allocated. mem_resize aborts, mem_try_resize leaves p valid on NULL. */
void *mem_resize(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes);
MUST_CHECK void *mem_try_resize(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes);
/* `bytes` as allocated; aligned blocks by mem_free_aligned. p may be NULL. */
void mem_free(enum mem_tag tag, void *p, size_t bytes);
void mem_free_aligned(enum mem_tag tag, void *p, size_t align, size_t bytes);
/* The size class that `bytes` occupies: grow to it for free. */
size_t mem_good_size(size_t bytes);
/* As the calls above end when there is no memory: for who maps pages himself. */
COLD void mem_die(size_t bytes) __attribute__((noreturn));

/* Bytes live under a tag over all threads (approximate while others run). */
uint64_t mem_live_bytes(enum mem_tag tag);
uint64_t mem_live_bytes_all(void);
/* Returns the memory that a limit applies to. That is all but the WAL's buffers, which have their
 * own bound (limits.h) and which no deletion makes smaller. */
uint64_t mem_limited_bytes(void);
const char *mem_tag_name(enum mem_tag tag);
/* Bytes this thread has live under MEM_DATA + MEM_TABLE, slabs included: before/after differences
 * give the cost of a change. May be negative in a thread that frees what another allocated. */
int64_t mem_thread_data_bytes(void);
/* Counts so many live bytes under another tag, until they are moved back, which is before they are freed. */
void mem_retag(enum mem_tag from, enum mem_tag to, int64_t bytes);
/* Allocator totals (jemalloc: stats.allocated, resident, ...; zeros under sanitizers). */
struct mem_stats {
    uint64_t allocated_bytes, active_bytes, resident_bytes, mapped_bytes, retained_bytes;
};
void mem_stats_read(struct mem_stats *out);
const char *mem_allocator_name(void); /* Returns "jemalloc", or "libc" under sanitizers. */
/* Returns the process's resident memory, as the kernel reports it. */
uint64_t mem_rss_bytes(void);
/* Passes the allocator's own report to `write`, piece by piece. */
void mem_report(void (*write)(void *ctx, const char *text), void *ctx);
/* Gives unused pages back to the kernel (MEMORY PURGE). */
void mem_purge(void);
/* Freed pages return to the kernel a second later. With `on`, the allocator's own thread does that.
 * By default it is done by whichever thread allocates or frees when they are due, and a shard,
 * which seldom allocates, then pays for many at once: 1 to 2 ms were measured after 16,384 tables
 * had grown. Returns false if the thread cannot be started. */
bool mem_background(bool on);

/* ---- slabs: blocks with 8-byte steps, 8 .. SLAB_BYTES_MAX, in 64 KiB runs; larger sizes fall
 * through to mem_. One slab set per shard; slab_use() names the set this thread works on (lending
 * swaps it). A thread that never calls slab_use() gets a private set on first use. Under ASan
 * every block is a plain allocation, so overruns are seen. */
#define SLAB_BYTES_MAX 1024
struct slab;
struct slab *slab_new(void);
/* Every block must be free, unless the process is about to end. */
void slab_delete(struct slab *s);
struct slab *slab_use(struct slab *s); /* Returns the slab that was in use before. */
void *slab_alloc(size_t bytes) __attribute__((returns_nonnull));
MUST_CHECK void *slab_try_alloc(size_t bytes);
void slab_free(void *p, size_t bytes);
/* Bytes a block of this size really takes (rounded to its step). */
static inline size_t slab_good_size(size_t bytes)
{
    return bytes <= SLAB_BYTES_MAX ? (bytes + 7) & ~(size_t)7 : mem_good_size(bytes);
}

/* ---- fault injection (MOON_TEST builds): the n-th mem_try_ or slab_try_ allocation from now fails. */
#ifdef MOON_TEST
void mem_fault_arm(uint32_t nth);
bool mem_fault_disarm(void); /* Returns true if the fault has fired. */
#endif

#endif
