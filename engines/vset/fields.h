/* engines/vset/fields.h: the index of a set's attributes. It lives on the set's shard and changes with each write.
 *
 * Each top-level field has one B+ tree, whose entries pair a key with an element's number. A key
 * abbreviates a value: numbers
 * keep their order, and strings are hashed. So the index names more elements than a filter lets
 * pass, but never fewer.
 *
 * The index is always kept, because Redis has no command that declares one. Building it at the
 * first query would make that query slow, and would let a read raise the memory past a quota. */
#ifndef MOON_VSET_FIELDS_H
#define MOON_VSET_FIELDS_H

#include "shard/ds/bptree.h"

#define VSET_FIELDS_MAX 32u
#define VSET_FIELD_NAME_MAX 63u
#define VSET_NUMBER_BITS 29

/* The ranges of keys. A value has a key below KEY_LONG_LIST, and a list has others for its items. */
#define KEY_NUMBERS UINT64_C(0)           /* Numbers, and strings that spell one. */
#define KEY_NO_SCALAR (UINT64_C(1) << 32) /* Null and lists. */
#define KEY_STRINGS (KEY_NO_SCALAR + 1)
#define KEY_LONG_LIST (UINT64_C(2) << 32) /* A list that has no keys for its items. */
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
/* The first fields that the set has met. A field keeps its place, so one that got none never does. */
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

/* An entry is the score of a tree's item. Entries are in the order of their keys, and then of their numbers. */
double vset_entry(uint64_t key, uint32_t number);
uint32_t vset_entry_number(double entry);

#endif
