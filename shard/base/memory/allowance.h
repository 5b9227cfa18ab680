/* shard/base/memory/allowance.h: limits on memory that is measured rather than predicted.
 *
 * An allowance watches what this thread allocates during one piece of work that cannot pause, such
 * as indexing a document. The work's loops ask whether it is spent, and then give up. */
#ifndef MOON_BASE_MEMORY_ALLOWANCE_H
#define MOON_BASE_MEMORY_ALLOWANCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Returns true if the work may keep the `grown` bytes that it has allocated so far. */
typedef bool allowance_judge(void *ctx, int64_t grown);
/* `judge` is asked after each 64 KiB of growth. Allowances do not nest. */
void allowance_begin(allowance_judge *judge, void *ctx);
/* Once true, it stays true until allowance_end(). It is false outside an allowance. */
bool allowance_is_spent(void);
/* Like allowance_is_spent(), as if the work had already allocated `more` bytes. */
bool allowance_refuses(size_t more);
/* Like headroom_has_copies(), for work whose result must not depend on memory. It returns false only
 * if the allowance is then spent, so that its owner knows. Other threads leave the memory alone until
 * allowance_end(). */
bool allowance_has_copies(size_t copies, size_t bytes);
/* True while the judge is asked because there is no memory for those copies. */
bool allowance_lacks_memory(void);
/* Returns the net growth since allowance_begin(), which may be negative. */
int64_t allowance_end(void);

/* Begins the allowance for one step of a query, such as parsing it. The first 256 KiB are free. It is then
 * spent, and the step must fail with ERR_BUDGET, if the process or the thread's workspace has no more room. */
void allowance_begin_query(void);

/* The WAL records, replicated commands and messages of a MULTI or a script stay in memory until it
 * ends. These bracket one that a workspace runs on this thread, and may nest. */
void allowance_begin_effects(void);
void allowance_end_effects(void);
/* Says that a buffer has grown for the reply of a read, which is no effect and has its own limit. */
void allowance_excuse_buffer(size_t old_bytes, size_t bytes);
/* Returns true if the thread has allocated so little in the outermost bracket that the workspace
 * (budget.h) may cause more effects. It is true outside a bracket. */
bool allowance_takes_effects(uint64_t tenant);
/* The same before a command that may load values from disk, which nothing can refuse. There must be room
 * for it to take as much as the last one did. */
bool allowance_takes_loads(uint64_t tenant);
#define ERR_EFFECTS                                                                                \
    "OOM this MULTI or script has written and published too much at once for its workspace. Its "  \
    "earlier commands have run. Split it, or have the quota raised with WS QUOTA id BYTES n"

/* The bytes of the replies that the running EXEC has written before its current command. They count
 * toward the size of that command's reply. */
extern _Thread_local size_t budget_earlier_replies;

/* The reply of the write that runs under the allocator's veto (veto.h), or NULL. It cannot be refused,
 * but it is lost if budget_takes_reply_of_write() says that it may not grow to `bytes`. */
struct reply;
extern _Thread_local const struct reply *budget_reply_of_write;
bool budget_takes_reply_of_write(size_t bytes);

#endif
