/* shard/ds/table_join.h: finds the items that two tables may have in common, on the thread that
 * owns both. All tables use one hash function and store 24 bits of each hash, so the join hashes
 * nothing and reads no item. */
#ifndef MOON_DS_TABLE_JOIN_H
#define MOON_DS_TABLE_JOIN_H

#include "shard/ds/table.h"

/* Returns false if table `b` is so large that the stored hash bits are not enough to select its
 * buckets. */
bool table_can_join(const struct table *b);
/* Calls `each` for every pair of items whose stored bits are equal, in no particular order.
 * The caller compares their keys. The join stops and returns false once `each` returns false. */
typedef bool table_pair_fn(void *ctx, const void *of_a, const void *of_b);
bool table_join(const struct table *a, const struct table *b, table_pair_fn *each, void *ctx);

#endif
