/* shard/ds/compact.h: the containers move their own blocks off sparse pages (base/compact.h), a little with each call. */
#ifndef MOON_DS_COMPACT_H
#define MOON_DS_COMPACT_H

#include "shard/base/compact.h"
#include "shard/ds/bptree.h"
#include "shard/ds/quicklist.h"
#include "shard/ds/table.h"

/* One home bucket with its chain. `move` returns the new place of each item, and must not change the table. */
void table_compact(struct table *t, uint32_t home_index, void *(*move)(void *ctx, void *item),
                   void *ctx);
/* The nodes down to the entry of that rank; the chunk of the element with that index. Both return the first one after them. */
uint64_t bptree_compact(struct bptree *t, uint64_t rank);
uint64_t quicklist_compact(struct quicklist *ql, uint64_t index);

#endif
