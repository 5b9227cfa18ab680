/* engines/json/tree.h: the counted B-tree that holds the items of a large array or object. A leaf
 * stores its items back to back.
 *
 * Nodes are reference-counted and copied on write. A snapshot or a transaction can therefore copy a
 * document of any size by adding one reference. All references belong to the thread of one
 * shard. */
#ifndef MOON_JSON_TREE_H
#define MOON_JSON_TREE_H

#include "engines/json/value.h"

#define TREE_LEAF_BYTES 2032u /* A leaf exceeds this size only if it holds a single larger item. */
#define TREE_LEAF_ITEMS 200u

enum tree_kind {
    TREE_ELEMENTS, /* Each item is a value. */
    TREE_MEMBERS,  /* Each item is a serial (a varint, which is the key), a name and a value. */
    TREE_NAMES,    /* Each item is json_name_key() as a u64, which is the key. */
    TREE_TEXT,     /* A single node holds the bytes of a string. */
};

/* Returns the bytes of the items from position `rank`, which must exist, to the end of that
 * leaf. */
struct bytes tree_from(struct json_tree t, uint32_t rank);
/* Returns how many items have a lower key. */
uint32_t tree_rank(struct json_tree t, uint64_t key);
/* Copies any shared nodes on the path to an item, and returns the item, which may then be
 * changed. */
const uint8_t *tree_own(struct json_tree *t, uint32_t rank);

/* The tree takes over the item's references. The item must not point into the tree. */
void tree_insert(struct json_tree *t, enum tree_kind kind, uint32_t rank, struct bytes item);
/* The caller must release the references of the old item. */
void tree_replace(struct json_tree *t, uint32_t rank, struct bytes item);
void tree_remove(struct json_tree *t, uint32_t rank, uint32_t count);
/* Appends items as a leaf of their own. */
void tree_push_leaf(struct json_tree *t, enum tree_kind kind, struct bytes items, uint32_t count);

struct bytes tree_text(struct json_tree t);
void tree_add_text(struct json_tree *t, struct bytes more);

/* ---- Functions on all trees of a value. Only large values have trees. */

size_t tree_bytes_below(json_ref v);
void tree_retain(json_ref v);
/* Drops the value's references to its trees. If `later` is NULL, unreferenced nodes are freed at
 * once. Otherwise they are collected there for tree_free_some(), which returns true when none is
 * left. */
void tree_release(json_ref v, struct buf *later);
bool tree_free_some(struct buf *later, uint32_t max);
/* Defragments part of a value's trees. With the nodes laid out in preorder over tree_bytes_below(v)
 * bytes, it moves those that begin between `from` and `to`. Shared nodes are not moved. */
void tree_compact(json_ref v, int64_t from, int64_t to);
bool tree_check(json_ref v);

#endif
