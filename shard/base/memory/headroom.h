/* shard/base/memory/headroom.h: how much more the process can allocate before the kernel refuses or ends
 * it. Any thread may call these functions. */
#ifndef MOON_BASE_MEMORY_HEADROOM_H
#define MOON_BASE_MEMORY_HEADROOM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct pages {
    /* All in bytes; `of_files` is the resident memory that is backed by files. */
    uint64_t mapped, resident, of_files;
};
struct pages headroom_read_pages(void);

/* Sets what the kernel grants the process, and derives memory_budget.process_bytes from it. */
void headroom_set_limit(uint64_t granted_bytes);
/* Returns true if the process could allocate `more` bytes and stay below fifteen sixteenths of its
 * limit. It sums the counters of all threads, so it is not for each request. */
bool headroom_has(size_t more);
/* Like headroom_has() for so many copies of `bytes`, which an allocator that aborts is about to make.
 * Small ones always fit, at no cost. */
bool headroom_has_copies(size_t copies, size_t bytes);
/* These return true if `more` bytes stay below the last sixty-fourth of the limit. The first counts only
 * resident memory, and the second also what is allocated and not yet touched. */
bool headroom_fits_pages(size_t more);
bool headroom_fits_block(size_t more);
/* Returns about how much headroom_has() would grant, at the same cost. */
uint64_t headroom_left(void);
/* Returns the resident memory that was not allocated at the last reading. */
uint64_t headroom_waste_lately(void);
/* Returns the headroom that tenants and backlogs leave alone, because all threads together may
 * allocate that much before they next ask. */
uint64_t headroom_reserve(void);
/* True if no maxmemory lies below the limit. All writes then stop at the ceiling, where seven eighths
 * of the limit are resident. */
extern _Atomic uint64_t headroom_has_ceiling; /* It is tested in one step with maxmemory. */
/* Returns what may be allocated until then, which can be negative. It costs as much as
 * headroom_has(). */
int64_t headroom_below_ceiling(void);
/* Keeps headroom_lately() current while the process is near its limit. A busy shard calls it each
 * millisecond. */
void headroom_watch(uint64_t now_ns);
/* Says that this thread has allocated `bytes`, whatever it has freed. One iteration of an event loop can fill the
 * process, so this does the same after every few hundred kilobytes. */
void headroom_note_growth(size_t bytes);
/* Returns the headroom at the last reading, which can be negative. It is cheap. */
int64_t headroom_lately(void);
/* Returns what could still become resident at the last reading, up to the last sixty-fourth of the
 * limit. With a ceiling, it ends a sixteenth lower. It is cheap, and so are the next three while the process has room. */
uint64_t headroom_gap(void);
#define HEADROOM_LAST_PART 64u /* No write may take this part of the limit. */
/* Returns true if only the last sixteenth is left. Workspaces may then begin no write that needs memory. */
bool headroom_is_spent(void);
/* Returns true if only the last sixty-fourth is left. */
bool headroom_is_gone(void);
/* Returns true if the process has begun to use its reserve. */
bool headroom_is_tight(void);
/* Returns true if a process with so much headroom has used up half of its reserve. */
bool headroom_is_short(int64_t left);
/* Returns true if a backlog of `bytes` for replicas is large, and the process is so near its limit
 * that it must let them go. It is as costly as headroom_has() only for a large one. */
bool headroom_lacks_for_backlog(uint64_t bytes);
/* Returns the size of the largest element that a workspace with a BYTES quota may store. */
size_t headroom_element_max(void);
/* Returns how many unsent bytes the kernel may take for one client, or 0 for any number. A container
 * is charged for them, and no account sees them. */
uint32_t headroom_unsent_max(void);
#define ELEMENT_MAX_LEAST (4u << 20)
#define ERR_ELEMENT                                                                                \
    "ERR an element of %zu bytes is too large: it cannot be saved in pieces, so this workspace's " \
    "limit is %zu. Split it, store it as a string, or give the node more memory"
/* Returns true if `bytes` may be mapped that will hardly be touched, such as a stack. */
bool headroom_may_map(size_t bytes);
/* Returns freed pages to the kernel, and asks it again. Call it before a refusal, because the last reading may date
 * from the peak of a request that has ended. */
void headroom_refresh(void);

#endif
