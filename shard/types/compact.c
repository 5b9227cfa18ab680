#include "shard/types/compact.h"

#include "shard/ds/compact.h"
#include "shard/types/types_priv.h"

struct record *record_compact(struct record *r)
{
    if ((r->flags & RECORD_OUT) && !record_is_full(r))
        record_out(r)->ptr = slab_move(record_out(r)->ptr, record_out(r)->cap);
    return slab_move(r, record_block_bytes(r));
}

bool value_has_parts(const struct record *r)
{
    return record_is_full(r) && !record_is_cold(r) && full_ops_of(r)->compact != NULL;
}

bool value_compact(struct record *r, struct value_cursor *cursor)
{
    return value_has_parts(r) && full_ops_of(r)->compact(&record_out(r)->ptr, cursor->at);
}

/* Does one step of compacting a table-based value. A table that a snapshot's value_walk is reading
 * is skipped. */
bool full_compact_table(void **full, size_t bytes, uint64_t at[static 2],
                        void *(*move)(void *full, void *node), size_t tree_offset)
{
    if (((struct table *)*full)->flags & TABLE_WATCHED) return false;
    if (at[0] == 0 && at[1] == 0) *full = slab_move(*full, bytes);
    struct table *t = *full;
    struct bptree *tree =
        tree_offset != 0 ? (struct bptree *)((uintptr_t)*full + tree_offset) : NULL;
    if (at[0] < t->buckets)
        table_compact(t, (uint32_t)at[0]++, move, *full);
    else if (tree != NULL && at[1] < tree->count)
        at[1] = bptree_compact(tree, at[1]);
    return at[0] < t->buckets || (tree != NULL && at[1] < tree->count);
}
