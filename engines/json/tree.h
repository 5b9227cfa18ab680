/* engines/json/tree.h: the counted B-tree that holds the items of a large array or object. Its leaves are items laid end to end.
 *
 * Nodes have reference counts and are copied before they change if they are shared. So a snapshot or a transaction takes a
 * document of any size by counting one reference. All references belong to the thread of one shard. */
#ifndef MOON_JSON_TREE_H
#define MOON_JSON_TREE_H

#include "engines/json/value.h"

#define TREE_LEAF_BYTES 2032u /* A leaf is larger only if a single item is. */
#define TREE_LEAF_ITEMS 200u

enum tree_kind {
    TREE_ELEMENTS, /* Each item is a value. */
    TREE_MEMBERS,  /* Each item is a serial (a varint, which is the key), a name and a value. */
    TREE_NAMES,    /* Each item is json_name_key() as a u64, which is the key. */
    TREE_TEXT,     /* A single node holds the bytes of a string. */
};

/* Returns the items from an existing rank to the end of its leaf. */
struct bytes tree_from(struct json_tree t, uint32_t rank);
/* Returns how many items have a lower key. */
uint32_t tree_rank(struct json_tree t, uint64_t key);
/* Makes the nodes on the way to an item unshared, and returns the item. */
const uint8_t *tree_own(struct json_tree *t, uint32_t rank);

/* A new item gives its references to the tree, and must not point into the tree. */
void tree_insert(struct json_tree *t, enum tree_kind kind, uint32_t rank, struct bytes item);
/* The caller must release the references of the old item. */
void tree_replace(struct json_tree *t, uint32_t rank, struct bytes item);
void tree_remove(struct json_tree *t, uint32_t rank, uint32_t count);
/* Appends items as a leaf of their own. */
void tree_push_leaf(struct json_tree *t, enum tree_kind kind, struct bytes items, uint32_t count);

struct bytes tree_text(struct json_tree t);
void tree_add_text(struct json_tree *t, struct bytes more);

/* ---- the trees of any value; a value that is not large has none */

size_t tree_bytes_below(json_ref v);
void tree_retain(json_ref v);
/* Frees at once if `later` is NULL. Otherwise it collects the nodes for tree_free_some(), which
 * returns true when none is left. */
void tree_release(json_ref v, struct buf *later);
bool tree_free_some(struct buf *later, uint32_t max);
/* Moves the nodes that begin in a range of the tree_bytes_below(v) bytes, taken in preorder. Shared nodes stay. */
void tree_compact(json_ref v, int64_t from, int64_t to);
bool tree_check(json_ref v);

#endif
