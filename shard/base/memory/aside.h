/* shard/base/memory/aside.h: values that a thread builds outside the keyspace, such as those of a transaction.
 *
 * Between aside_begin() and aside_end(), whatever the thread allocates for values counts as work memory
 * (budget.h), so other threads neither evict keys nor refuse writes for it. What stays must be passed to
 * budget_count_as_work() before the end. mem.c defines these functions. */
#ifndef MOON_BASE_MEMORY_ASIDE_H
#define MOON_BASE_MEMORY_ASIDE_H

#include <stdint.h>

void aside_begin(void);
void aside_end(void);
int64_t aside_bytes(void); /* The sum over all threads. */

#endif
