/* shard/ds/bptree.h: a counted B+ tree of (score, item), in the order of a sorted set: by score and
 * then by the item's key. Finding a rank, access by rank and counting between bounds take O(log n).
 * Scores are stored next to the items' pointers, so a search reads an item only if scores are
 * equal. No two entries may have the same score and key. One thread uses a tree. The tree owns its
 * nodes, but not the items. */
#ifndef MOON_DS_BPTREE_H
#define MOON_DS_BPTREE_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

struct bptree {
    void *root; /* NULL if the tree is empty. */
    uint64_t count;
    uint64_t bytes;  /* The memory of all nodes. */
    uint32_t height; /* 1 if the root is a leaf. */
};

/* Returns the bytes that order items of equal score. They must stay valid while the item lives. */
typedef struct bytes (*bptree_key_fn)(const void *item);

static inline void bptree_init(struct bptree *t)
{
    *t = (struct bptree){.root = NULL};
}
/* Frees nodes that hold about `max` entries. Returns true when the tree is empty. */
bool bptree_free_slice(struct bptree *t, uint64_t max);

/* Returns false, with nothing changed, if memory runs out. The score must not be NaN. */
MUST_CHECK bool bptree_try_insert(struct bptree *t, double score, void *item, bptree_key_fn key_of);
/* Prefetches the leaf for this score, so that its cache miss overlaps with others. */
void bptree_prefetch(const struct bptree *t, double score);
/* Removes the entry of this item, which must be there with this score. */
void bptree_remove(struct bptree *t, double score, const void *item, bptree_key_fn key_of);
/* Returns the removed item. The rank must exist. */
void *bptree_remove_at(struct bptree *t, uint64_t rank);
/* Gives an item's entry a new score, and a new item with the same key (or the same item). Returns
 * false, with nothing changed, if memory runs out, which cannot happen if the score stays the
 * same. */
MUST_CHECK bool bptree_try_move(struct bptree *t, double score, const void *item, double new_score,
                                void *new_item, bptree_key_fn key_of);

/* Returns how many entries come before an item that is in the tree. */
uint64_t bptree_rank(const struct bptree *t, double score, const void *item, bptree_key_fn key_of);
/* Returns how many entries have a lower score, or with `inclusive`, not a higher one. */
uint64_t bptree_count_scores(const struct bptree *t, double score, bool inclusive);
/* Like bptree_count_scores(), but compares keys. All scores in the tree must be equal. */
uint64_t bptree_count_keys(const struct bptree *t, struct bytes key, bool inclusive,
                           bptree_key_fn key_of);

/* A position in the tree. Any change invalidates it. */
struct bptree_cursor {
    const void *leaf; /* NULL past either end. */
    uint32_t index;
};
/* Positions a cursor at a rank of at most `count`. `step` is the direction of the coming walk. */
void bptree_seek(const struct bptree *t, uint64_t rank, int step, struct bptree_cursor *out);
/* Reads the entry at the cursor, and moves it by `step` (+1 or -1). Returns false past the end. */
MUST_CHECK bool bptree_next(struct bptree_cursor *c, int step, double *score_out, void **item_out);

/* Checks all invariants, for tests and DEBUG. */
MUST_CHECK bool bptree_check(const struct bptree *t, bptree_key_fn key_of);

#endif
