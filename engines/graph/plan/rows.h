/* engines/graph/plan/rows.h: rows that operators hold: in a list that can be sorted, or in a hash table. */
#ifndef MOON_GRAPH_ROWS_H
#define MOON_GRAPH_ROWS_H

#include "engines/graph/plan/run.h"

/* Each row is `key_count` sort keys, then the values of `slots`. */
struct row_list {
    struct gpool pool;
    struct slots slots;
    const struct sort_key *keys;
    uint32_t key_count;
    struct gvalue **rows;
    /* The rows from `count` up to `allocated` are spare, and are reused. */
    size_t count, allocated;
};
/* Returns the next row, for the caller to fill in its keys. row_list_commit() then adds it, with
 * the slots of the current row. */
struct gvalue *row_list_reserve(struct run *r, struct row_list *list);
void row_list_commit(struct run *r, struct row_list *list);
/* A `take` callback that appends the row to a list without sort keys. */
bool row_list_take(struct run *r, const struct op *op, void *list);
void row_list_restore(struct run *r, const struct row_list *list, size_t index);
int row_list_order(struct run *r, const struct row_list *list, const struct gvalue *a,
                   const struct gvalue *b);
bool row_list_sort(struct run *r, struct row_list *list); /* The sort is stable. */

struct row_entry {
    /* `next` links the entries in the order in which they were added. */
    struct row_entry *same_bucket, *next;
    uint64_t hash;
    struct gvalue key[]; /* The payload follows the key, and starts zeroed. */
};
/* A hash table of rows. The caller sets the first three fields. */
struct row_table {
    struct gpool *pool;
    uint32_t width;
    size_t payload_bytes;
    struct row_entry **buckets, *first, *last;
    size_t count, capacity;
    bool added; /* The last row_table_add() added a new row, instead of finding one. */
};
struct row_entry *row_table_find(struct run *r, const struct row_table *t,
                                 const struct gvalue *key);
/* Finds or adds a row. Returns NULL if the query has failed. */
struct row_entry *row_table_add(struct run *r, struct row_table *t, const struct gvalue *key);
static inline void *row_payload(const struct row_table *t, struct row_entry *e)
{
    return e->key + t->width;
}

/* Frees a pool that may be large, block by block: the query may be suspended meanwhile. */
void pool_release(struct gctx *c, struct gpool *pool);

#endif
