/* engines/array/array.h: an array in memory. Its indexes are cut into slices of 64. A slice has a
 * bit for each index and a word for each element, so gaps cost nothing. The slices that have
 * elements are kept in a B+ tree. */
#ifndef MOON_ARRAY_ARRAY_H
#define MOON_ARRAY_ARRAY_H

#include "shard/ds/idtree.h"
#include "shard/types/engine_value.h"

#define ARRAY_INDEX_MAX (UINT64_MAX - 1)
#define ARRAY_SLICE 64u

/* Holds one element. If the low bit is set, the first byte has the text's length and up to 7 bytes
 * of text follow inline. Otherwise the word points at a longer text. 0 marks a reserved position;
 * see array_try_reserve(). */
typedef uint64_t array_word;

struct array_slice {
    uint64_t used;
    /* Equals the array's epoch if the running snapshot does not need this slice: it has been saved
     * already, or was created after the snapshot began. */
    uint32_t epoch;
    uint32_t cap;
    array_word words[];
};

struct array {
    struct engine_value value;
    struct idtree slices; /* The slices, by their first index. */
    uint64_t count;
    uint64_t next, frozen_next; /* The cursor, at which ARINSERT puts its next element. */
    uint64_t frozen_from;       /* The running snapshot has all elements below this index. */
    /* The memory of slices and texts, and the total length of the elements. */
    size_t bytes, text_bytes;
    uint32_t epoch; /* Incremented each time a snapshot freezes the array. */
    bool frozen;
};

static inline struct array *array_of(const struct engine_value *v)
{
    return (struct array *)(uintptr_t)v;
}

static inline uint64_t lower(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}
static inline uint64_t higher(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

/* ---- Reading. `a` may be NULL. Returned texts are valid until the array next changes. */

/* If the index holds no element, the result's data is NULL. */
struct bytes array_get(const struct array *a, uint64_t index);
uint64_t array_len(const struct array *a); /* Returns the highest index + 1. */

/* Iterates from one index to another, backwards if the first is greater. */
struct array_walk {
    uint64_t index;
    struct bytes text;
    struct idtree_cursor at;
    uint64_t low, high, left;
    bool back;
};
struct array_walk array_walk(const struct array *a, uint64_t from, uint64_t to);
bool array_next(struct array_walk *w);

/* ---- Changes, for effects.c. Setting an element takes two steps (reserve, then put), so that a
 * batch can be set atomically. */

/* Encodes `text` as an element word in *out, and reserves space for it at `index`. Returns false,
 * with nothing changed, if memory runs out. */
MUST_CHECK bool array_try_reserve(struct array *a, uint64_t index, struct bytes text,
                                  array_word *out);
/* After array_try_reserve(), call array_put() or array_release() for each reserved word before any
 * other use of the array. */
void array_put(struct array *a, uint64_t index, array_word word);
void array_release(struct array *a, uint64_t index, array_word word);
void array_delete(struct array *a, uint64_t low, uint64_t high);

/* Hooks of the key type. */
struct engine_value *array_create(void);
bool array_free_slice(struct engine_value *v, uint32_t max);
bool array_compact(struct engine_value **v, uint64_t at[static 2]);
bool array_check(const struct engine_value *v);

#endif
