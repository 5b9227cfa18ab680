/* shard/base/allowance.h: limits on memory that is measured rather than predicted.
 *
 * An allowance watches what this thread allocates during one piece of work that cannot pause, such
 * as indexing a document. The work's loops ask whether it is spent, and then give up. */
#ifndef MOON_BASE_ALLOWANCE_H
#define MOON_BASE_ALLOWANCE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Returns true if the work may keep the `grown` bytes that it has allocated so far. */
typedef bool allowance_judge(void *ctx, int64_t grown);
/* `judge` is asked after each 64 KiB of growth. Allowances do not nest. */
void allowance_begin(allowance_judge *judge, void *ctx);
/* Once true, it stays true until allowance_end(). It is false outside an allowance. */
bool allowance_is_spent(void);
/* Returns the net growth since allowance_begin(), which may be negative. */
int64_t allowance_end(void);

/* ---- What the connections of a workspace keep between requests: unfinished requests,
 * subscriptions, and watched and tracked names. All of it together may take the workspace's BYTES
 * quota or 16 MiB, whichever is more. `tenant` is that of struct work_memory, and 0 is never
 * refused. Any thread may call these functions, which budget.c defines. */

#define ERR_KEPT                                                                                   \
    "OOM the request is too large for this workspace, beside its subscriptions and watched keys. " \
    "Send less at once, or have its quota raised with WS QUOTA id BYTES n"
bool tenant_keep(uint64_t tenant, size_t bytes);
/* Like tenant_keep(), for memory that the caller can do without. It leaves half of the limit free. */
bool tenant_keep_if_spare(uint64_t tenant, size_t bytes);
void tenant_let_go(uint64_t tenant, size_t bytes);

/* The bytes of the replies that the running EXEC has written before its current command. They count
 * toward the size of that command's reply. */
extern _Thread_local size_t budget_earlier_replies;

#endif
