/* engines/array/array.h: an array in memory. Indexes are cut into slices of 64. A slice has a bit for each of its indexes, and a
 * word for each element, so gaps cost nothing. Slices that have elements lie in a B+ tree. */
#ifndef MOON_ARRAY_ARRAY_H
#define MOON_ARRAY_ARRAY_H

#include "shard/ds/idtree.h"
#include "shard/types/engine_value.h"

#define ARRAY_INDEX_MAX (UINT64_MAX - 1)
#define ARRAY_SLICE 64u

/* Odd: up to 7 bytes, behind a byte with their number. Even: points at a longer text. 0: reserved, see array_try_reserve(). */
typedef uint64_t array_word;

struct array_slice {
    uint64_t used;
    uint32_t epoch; /* the array's: it is no unsaved part of the frozen version */
    uint32_t cap;
    array_word words[];
};

struct array {
    struct engine_value value;
    struct idtree slices; /* by first index */
    uint64_t count;
    uint64_t next, frozen_next; /* the cursor: where ARINSERT puts its next element */
    size_t bytes, text_bytes;   /* memory of slices and texts; lengths of all elements */
    uint32_t epoch;             /* how often it was frozen */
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

/* ---- reading. `a` may be NULL. Texts are borrowed until the next change. */

struct bytes array_get(const struct array *a, uint64_t index); /* .data NULL: a gap */
uint64_t array_len(const struct array *a);                     /* the highest index + 1 */

/* The elements from one index to another, backwards if the first is the greater. */
struct array_walk {
    uint64_t index;
    struct bytes text;
    struct idtree_cursor at;
    uint64_t low, high, left;
    bool back;
};
struct array_walk array_walk(const struct array *a, uint64_t from, uint64_t to);
bool array_next(struct array_walk *w);

/* ---- changing, for effects.c. Elements are set in two steps, so that many can be set all or none. */

/* Makes a word and room for it. False: out of memory, nothing changed. */
MUST_CHECK bool array_try_reserve(struct array *a, uint64_t index, struct bytes text,
                                  array_word *out);
/* One of these follows for each word, before any other use of the array. */
void array_put(struct array *a, uint64_t index, array_word word);
void array_release(struct array *a, uint64_t index, array_word word);
void array_delete(struct array *a, uint64_t low, uint64_t high);

/* Hooks of the key type. */
struct engine_value *array_create(void);
bool array_free_slice(struct engine_value *v, uint32_t max);
bool array_compact(struct engine_value **v, uint64_t at[static 2]);
bool array_check(const struct engine_value *v);

#endif
