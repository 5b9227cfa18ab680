/* shard/base/memory/veto.h: when the allocator refuses memory that the kernel would grant.
 *
 * mem_try_…() and slab_try_alloc() then fail exactly as if the heap were full, so code that handles that
 * failure needs no check of its own. They fail on any thread before the process passes its memory limit.
 * While a command is under the veto, they fail earlier, once its workspace or the process's reserve has no
 * room. The veto ends when the command opens a key to change it. */
#ifndef MOON_BASE_MEMORY_VETO_H
#define MOON_BASE_MEMORY_VETO_H

#include "shard/base/mem.h"

/* The tags of the memory that may be refused on this thread, a bit for each. */
extern _Thread_local uint32_t veto__tags __attribute__((tls_model("initial-exec")));

/* Puts the command's working memory under the veto. `tenant` is that of struct work_memory. */
void veto_begin(uint64_t tenant);
/* Extends a veto that is in force to a value that the command now builds outside the keyspace. */
void veto_cover_value(void);
void veto_end(void);
/* Returns the error for the memory that the running command was refused, or NULL. */
const char *veto_error(void);

static inline bool veto_is_on(void)
{
    return veto__tags != 0;
}

/* Lifts the veto. Work that must not fail, such as loading an offloaded value, passes the result to
 * veto_resume() afterwards. */
static inline uint32_t veto_lift(void)
{
    uint32_t tags = veto__tags;
    veto__tags = 0;
    return tags;
}

static inline void veto_resume(uint32_t tags)
{
    veto__tags = tags;
}

/* Returns true if the command may not have `more` bytes of scratch memory, and owns no block from
 * mem_try_…() that it would have to free. */
bool veto_refuses_scratch(size_t more);

/* Returns true if mem_try_alloc() would not be refused `bytes`. It is for code that is about to take
 * that much in ways that cannot fail. */
bool veto_would_grant(enum mem_tag tag, size_t bytes);

/* The same for copies of a request: until veto_drop_room(), no other thread is granted that room for a
 * large block. Returns false, and keeps nothing, if the process does not have it. */
MUST_CHECK bool veto_keep_room(size_t bytes);
void veto_drop_room(size_t bytes);

/* A shard calls this between requests, at most once a millisecond. The process's limit refuses it small
 * blocks only when they have added up to a megabyte since then. */
void veto_begin_turn(void);

/* Between these calls the process's limit refuses this thread nothing. They enclose work whose outcome is
 * already decided, such as a replay, and may be nested. */
void veto_begin_exemption(void);
void veto_end_exemption(void);
bool veto_is_exempt(void);
/* While this is on, the outermost exemption does not cover large blocks of data. It is for a replay that can be given up. */
void veto_judge_large_blocks(bool on);
/* If set, it is called before such a block is allocated in the outermost exemption. It may sleep. */
extern _Thread_local void (*veto_make_room)(size_t bytes);

/* Between these calls no allocation of this thread fails, because it takes changes back and must not
 * stop halfway. If the kernel refuses even after all free pages were returned, the process ends, as
 * in mem_alloc(). */
void veto_begin_undo(void);
void veto_end_undo(void);

/* ---- For the allocator */

bool veto__is_undoing(void);
bool veto__judge(enum mem_tag tag, size_t more);
/* What this thread may still ask for before the process's limit is looked at. */
extern _Thread_local size_t veto__credit __attribute__((tls_model("initial-exec")));
COLD bool veto__judge_process(enum mem_tag tag, size_t more);

/* After a false result, the caller allocates. For a block that may be large, it then calls
 * veto__settle(). */
static inline bool veto__refuses(enum mem_tag tag, size_t more)
{
    return (unlikely(veto__tags >> tag & 1) && veto__judge(tag, more)) ||
           (unlikely(__builtin_sub_overflow(veto__credit, more, &veto__credit)) &&
            veto__judge_process(tag, more));
}

/* Other threads count a large block from the moment it is granted. This ends that claim, once the
 * block is in the counters. */
#define VETO__LARGE_BYTES (512u << 10)
COLD void veto__drop_claim(void);
static inline void veto__settle(size_t more)
{
    if (unlikely(more >= VETO__LARGE_BYTES)) veto__drop_claim();
}

#endif
