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
    size_t count, allocated; /* the rows between the two are used again */
};
/* The place of the next row, for its keys; row_list_commit() adds it, with the slots of the current row. */
struct gvalue *row_list_reserve(struct run *r, struct row_list *list);
void row_list_commit(struct run *r, struct row_list *list);
/* The `take` of an operator whose state is a list without keys. */
bool row_list_take(struct run *r, const struct op *op, void *list);
void row_list_restore(struct run *r, const struct row_list *list, size_t index);
int row_list_order(struct run *r, const struct row_list *list, const struct gvalue *a,
                   const struct gvalue *b);
bool row_list_sort(struct run *r, struct row_list *list); /* stable */

struct row_entry {
    struct row_entry *same_bucket, *next; /* `next`: in the order of adding */
    uint64_t hash;
    struct gvalue key[]; /* and then the payload, zero at first */
};
/* The first three fields are its user's to set. */
struct row_table {
    struct gpool *pool;
    uint32_t width;
    size_t payload_bytes;
    struct row_entry **buckets, *first, *last;
    size_t count, capacity;
    bool added; /* by the last row_table_add() */
};
struct row_entry *row_table_find(struct run *r, const struct row_table *t,
                                 const struct gvalue *key);
/* Finds or adds. NULL: the query has failed. */
struct row_entry *row_table_add(struct run *r, struct row_table *t, const struct gvalue *key);
static inline void *row_payload(const struct row_table *t, struct row_entry *e)
{
    return e->key + t->width;
}

/* Frees a pool that may be large, block by block: the query may be suspended meanwhile. */
void pool_release(struct gctx *c, struct gpool *pool);

#endif
