/* shard/base/veto.h: the allocator refuses memory to a command that has not yet changed anything.
 *
 * While a thread is under the veto, mem_try_…() and slab_try_alloc() fail once the command's workspace
 * or the process has no room, exactly as if the heap were full. Code that handles that failure needs
 * no check of its own. The veto ends when the command opens a key to change it. */
#ifndef MOON_BASE_VETO_H
#define MOON_BASE_VETO_H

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

/* Between these calls no allocation of this thread fails, because it takes changes back and must not
 * stop halfway. If the kernel refuses even after all free pages were returned, the process ends, as
 * in mem_alloc(). */
void veto_begin_undo(void);
void veto_end_undo(void);

/* ---- For the allocator */

bool veto__is_undoing(void);
bool veto__judge(enum mem_tag tag, size_t more);
static inline bool veto__refuses(enum mem_tag tag, size_t more)
{
    return unlikely(veto__tags >> tag & 1) && veto__judge(tag, more);
}

#endif
