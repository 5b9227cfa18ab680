/* engines/graph/store/tree.h: a copy-on-write B+ tree of (48-bit key, id). NULL is the empty tree. A block is only as large
 * as its entries, so the same tree serves a node with one edge and an index of millions, and blocks need no merging. */
#ifndef MOON_GRAPH_TREE_H
#define MOON_GRAPH_TREE_H

#include "engines/graph/store/heap.h"

#define GTREE_KEY_MAX (UINT64_MAX >> 16)
#define GTREE_HEIGHT_MAX 16 /* Each additional level needs at least 14 times as many inserts. */

struct __attribute__((packed)) gtree_entry {
    uint32_t id;
    uint64_t key : 48;
};
struct gtree;

/* A search key. Entries are ordered by key, then by the `tie` callback if there is one, then by
 * id. */
struct gtree_probe {
    uint64_t key;
    uint32_t id;
    int (*tie)(const struct gtree_probe *probe,
               uint32_t id); /* `tie` is called only with ids that are in the tree. */
};
void gtree_insert(struct gheap *h, struct gtree **root, const struct gtree_probe *absent);
void gtree_remove(struct gheap *h, struct gtree **root, const struct gtree_probe *present);
void gtree_retire(struct gheap *h, struct gtree *root);
/* Frees blocks in place while *budget lasts. Returns true when all are freed. */
bool gtree_free_slice(struct gtree **root, int64_t *budget);
/* Moves the blocks on the way to one leaf (gblock_move()). `path` starts at 0, and stays usable if the tree
 * changes. Returns false after the last leaf, and leaves 0 there. */
bool gtree_compact(struct gtree **root, uint64_t *path);
struct gblock_ref gtree_root_block(struct gtree *root); /* An empty tree gives a NULL block. */

/* A cursor is valid until its transaction changes the tree. */
struct gtree_cursor {
    const struct gtree_entry *begin, *at, *end; /* These point into the current leaf. */
    uint32_t depth, index[GTREE_HEIGHT_MAX];
    const struct gtree *path[GTREE_HEIGHT_MAX];
};
/* Moves to the first entry that is not below `probe` or, with NULL, to the very first. */
void gtree_seek(const struct gtree *root, const struct gtree_probe *probe,
                struct gtree_cursor *out);
bool gtree_next_leaf(struct gtree_cursor *c);
/* Returns NULL if there is no further entry with a key up to last_key. */
static inline const struct gtree_entry *gtree_next(struct gtree_cursor *c, uint64_t last_key)
{
    if (c->at == c->end && !gtree_next_leaf(c)) return NULL;
    return c->at->key <= last_key ? c->at++ : NULL;
}

bool gtree_previous_leaf(struct gtree_cursor *c);
/* Returns the entry before the cursor, or NULL if there is none with a key from first_key on. */
static inline const struct gtree_entry *gtree_previous(struct gtree_cursor *c, uint64_t first_key)
{
    if (c->at == c->begin && !gtree_previous_leaf(c)) return NULL;
    return c->at[-1].key >= first_key ? --c->at : NULL;
}

#endif
