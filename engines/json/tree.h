/* engines/json/tree.h: the counted B-tree that holds the items of a large array or object. Its leaves are items laid end to end.
 *
 * Nodes have reference counts and are copied before they change if they are shared. So a snapshot or a transaction takes a
 * document of any size by counting one reference. All references belong to the thread of one shard. */
#ifndef MOON_JSON_TREE_H
#define MOON_JSON_TREE_H

#include "engines/json/value.h"

#define TREE_LEAF_BYTES 2032u /* unless one item is longer */
#define TREE_LEAF_ITEMS 200u

enum tree_kind {
    TREE_ELEMENTS, /* values */
    TREE_MEMBERS,  /* serial varint, name, value; the key is the serial */
    TREE_NAMES,    /* json_name_key() as u64, which is the key */
    TREE_TEXT,     /* one node with the bytes of a string */
};

/* The items from this one to the end of its leaf. rank < count. */
struct bytes tree_from(struct json_tree t, uint32_t rank);
/* How many items have a lower key. */
uint32_t tree_rank(struct json_tree t, uint64_t key);
/* Makes the nodes on the way to an item unshared, and returns the item. */
const uint8_t *tree_own(struct json_tree *t, uint32_t rank);

/* An item that comes in gives the tree its references, and must not lie in the tree. */
void tree_insert(struct json_tree *t, enum tree_kind kind, uint32_t rank, struct bytes item);
/* The references of the old item are the caller's business. */
void tree_replace(struct json_tree *t, uint32_t rank, struct bytes item);
void tree_remove(struct json_tree *t, uint32_t rank, uint32_t count);
/* Appends items as a leaf of their own. */
void tree_push_leaf(struct json_tree *t, enum tree_kind kind, struct bytes items, uint32_t count);

struct bytes tree_text(struct json_tree t);
void tree_add_text(struct json_tree *t, struct bytes more);

/* ---- the trees of any value; a value that is not large has none */

size_t tree_bytes_below(json_ref v);
void tree_retain(json_ref v);
/* `later` NULL: frees at once. Else it collects the nodes for tree_free_some(), which returns true when none is left. */
void tree_release(json_ref v, struct buf *later);
bool tree_free_some(struct buf *later, uint32_t max);
/* Moves the nodes that begin in a range of the tree_bytes_below(v) bytes, taken in preorder. Shared nodes stay. */
void tree_compact(json_ref v, int64_t from, int64_t to);
bool tree_check(json_ref v);

#endif
