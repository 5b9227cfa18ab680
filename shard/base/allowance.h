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

/* The bytes of the replies that the running EXEC has written before its current command. They count
 * toward the size of that command's reply. */
extern _Thread_local size_t budget_earlier_replies;

#endif
