/* shard/base/mem.h: the only interface to the heap: tagged and counted allocation on top of
 * jemalloc, and the slabs that hold key records. The caller passes a block's size when it frees it,
 * so nothing is stored per block. The mem_… functions abort on failure and are for small, fixed
 * sizes. The mem_try_… functions may fail and are for sizes that a client chooses. Counters are per
 * thread, so the hot path needs no atomic operations; mem_live_bytes() sums all threads. */
#ifndef MOON_BASE_MEM_H
#define MOON_BASE_MEM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "shard/base/attr.h"

enum mem_tag {
    MEM_BASE,
    MEM_RT,    /* The reactor, rings, mailboxes, and the chunk lists of offloaded values. */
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
/* Like realloc. `old_bytes` is the size that was allocated. On failure mem_resize aborts, and
 * mem_try_resize returns NULL and leaves `p` valid. */
void *mem_resize(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes);
MUST_CHECK void *mem_try_resize(enum mem_tag tag, void *p, size_t old_bytes, size_t new_bytes);
/* `bytes` is the size that was allocated, and `p` may be NULL. Free aligned blocks with
 * mem_free_aligned. */
void mem_free(enum mem_tag tag, void *p, size_t bytes);
void mem_free_aligned(enum mem_tag tag, void *p, size_t align, size_t bytes);
/* Returns the size class that `bytes` occupies. A block can grow to that size at no cost. */
size_t mem_good_size(size_t bytes);
/* Updates an owner's sum of size classes when one of its blocks changes its size. 0 means no block. */
static inline void mem_recount(size_t *sum, size_t old_bytes, size_t bytes)
{
    if (old_bytes > 0) *sum -= mem_good_size(old_bytes);
    if (bytes > 0) *sum += mem_good_size(bytes);
}
/* Aborts as a failed allocation does. It is for code that maps pages itself. */
COLD void mem_die(size_t bytes) __attribute__((noreturn));

/* Returns the bytes allocated under a tag by all threads. It is approximate while other threads
 * run. */
uint64_t mem_live_bytes(enum mem_tag tag);
uint64_t mem_live_bytes_all(void);
/* Returns the memory that counts toward a memory limit. The WAL's buffers are excluded: they have
 * their own bound (limits.h), and deleting keys does not shrink them. */
uint64_t mem_limited_bytes(void);
const char *mem_tag_name(enum mem_tag tag);
/* Bytes this thread has live under MEM_DATA + MEM_TABLE, slabs included: before/after differences
 * give the cost of a change. May be negative in a thread that frees what another allocated. */
int64_t mem_thread_data_bytes(void);
int64_t mem_thread_bytes(void);        /* The same for all tags. */
int64_t mem_thread_engine_bytes(void); /* The same for MEM_ENGINE. */
/* If set, it is called before this thread's MEM_DATA grows by a megabyte or more at once. It may sleep. */
extern _Thread_local void (*mem_before_large_data)(size_t bytes);
/* Counts `bytes` of allocated memory under the tag `to` instead of `from`. Move them back before
 * they are freed. */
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
/* Makes the calling thread keep no freed blocks, which no counter would show. It is for threads that come in hundreds. */
void mem_disable_thread_cache(void);
/* Chooses which thread returns freed pages to the kernel, a second after they were freed. With
 * `on`, the allocator's background thread does. By default it is whichever thread next allocates or
 * frees, so a shard, which seldom allocates, can stall on many pages at once: 1 to 2 ms were
 * measured after 16,384 tables had grown. Returns false if the thread cannot be started. */
bool mem_background(bool on);

/* ---- slabs: blocks with 8-byte steps, 8 .. SLAB_BYTES_MAX, in 64 KiB runs; larger sizes fall
 * through to mem_. One slab set per shard; slab_use() names the set this thread works on (borrowing
 * a shard switches it). A thread that never calls slab_use() gets a private set on first use. Under
 * ASan every block is a plain allocation, so overruns are seen. */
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
