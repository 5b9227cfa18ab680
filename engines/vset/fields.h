/* engines/vset/fields.h: the index of a set's attributes. It lives on the set's shard and changes
 * with each write.
 *
 * Each top-level field has one B+ tree, whose entries pair a key with an element's number. A key is
 * a lossy form of a value: numbers keep their order, and strings are hashed. So the index may
 * return false positives, but never misses an element that passes the filter.
 *
 * The index is always maintained, because Redis has no command that declares one. Building it at
 * the first query would make that query slow, and would let a read raise memory use past a
 * quota. */
#ifndef MOON_VSET_FIELDS_H
#define MOON_VSET_FIELDS_H

#include "shard/ds/bptree.h"

#define VSET_FIELDS_MAX 32u
#define VSET_FIELD_NAME_MAX 63u
#define VSET_NUMBER_BITS 29

/* The ranges of index keys. Every value has one key below KEY_LONG_LIST. A list also has a key for
 * each item, from KEY_ITEMS on. */
#define KEY_NUMBERS UINT64_C(0)           /* Numbers, and numeric strings. */
#define KEY_NO_SCALAR (UINT64_C(1) << 32) /* Null and lists. */
#define KEY_STRINGS (KEY_NO_SCALAR + 1)
#define KEY_LONG_LIST (UINT64_C(2) << 32) /* Marks a list whose items are not indexed. */
#define KEY_ITEMS (KEY_LONG_LIST + 1)
uint64_t vset_key_of_number(double number);
uint64_t vset_key_of_string(struct bytes text);
uint64_t vset_key_of_number_item(double number);
uint64_t vset_key_of_string_item(struct bytes text);

struct vset_field {
    struct bptree entries;
    bool is_incomplete; /* An entry was left out for lack of memory. */
    uint8_t name_len, name[VSET_FIELD_NAME_MAX];
};
/* The indexed fields: the first VSET_FIELDS_MAX names that the set has seen. A field is never
 * dropped, so one that was not indexed at first never will be. */
struct vset_fields {
    uint32_t count;
    size_t tree_bytes;
    struct vset_field at[VSET_FIELDS_MAX];
};

/* Adds or removes the entries of one element. */
void vset_fields_change(struct vset_fields *f, uint32_t number, struct bytes attributes, bool add);
/* Returns the entries of that field, which may be none, or NULL if the index does not cover it. */
const struct bptree *vset_fields_find(const struct vset_fields *f, struct bytes name);
bool vset_fields_free_slice(struct vset_fields *f,
                            uint32_t max); /* Returns true when only `f` itself is left. */

/* Packs a key and an element number into a double, which is the score of a B+ tree item. Entries
 * sort by key, then by number. */
double vset_entry(uint64_t key, uint32_t number);
uint32_t vset_entry_number(double entry);

#endif
