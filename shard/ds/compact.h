/* shard/ds/compact.h: lets containers move their blocks off sparse pages (base/compact.h), a little
 * in each call. */
#ifndef MOON_DS_COMPACT_H
#define MOON_DS_COMPACT_H

#include "shard/base/compact.h"
#include "shard/ds/bptree.h"
#include "shard/ds/idtree.h"
#include "shard/ds/quicklist.h"
#include "shard/ds/table.h"

/* Compacts one home bucket and its chain. `move` returns each item's new address, and must not
 * change the table. */
void table_compact(struct table *t, uint32_t home_index, void *(*move)(void *ctx, void *item),
                   void *ctx);
/* These compact the tree nodes on the path to the entry at `rank`, or the list chunk that holds the
 * element at `index`. Both return the next position to compact. */
uint64_t bptree_compact(struct bptree *t, uint64_t rank);
uint64_t quicklist_compact(struct quicklist *ql, uint64_t index);
/* Gives an existing entry the new address of its item. If the entry is the first of its leaf, this also
 * compacts the nodes on the path to it, which invalidates cursors. */
void idtree_compact(struct idtree *t, struct stream_id id, void *item);

#endif
