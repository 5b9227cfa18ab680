/* engines/search/vector/nearest.h: two collections of nearest items. An item is a 64-bit number
 * with the distance in its upper half and an id in the lower, so that one comparison orders both.
 *
 * `nearest` keeps the `want` smallest items, in a heap. `beam` is the sorted candidate list of a
 * graph traversal. It keeps the `want` nearest results and also all filtered or removed nodes that
 * are no farther, so that the traversal can pass through those. */
#ifndef MOON_SEARCH_VECTOR_NEAREST_H
#define MOON_SEARCH_VECTOR_NEAREST_H

#include "shard/base/mem.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* The key preserves the order of distances, with NaN last. */
HOT_INLINE uint64_t near_key(float distance, uint32_t who)
{
    uint32_t bits;
    memcpy(&bits, &distance, sizeof bits);
    if (unlikely(distance != distance)) bits = 0x7fffffffu;
    bits ^= (uint32_t)((int32_t)bits >> 31) | 0x80000000u;
    return (uint64_t)bits << 32 | who;
}
HOT_INLINE float near_distance(uint64_t key)
{
    uint32_t bits = (uint32_t)(key >> 32);
    bits ^= (bits >> 31) != 0 ? 0x80000000u : 0xffffffffu;
    float distance;
    memcpy(&distance, &bits, sizeof distance);
    return distance;
}

#define NEAREST_ALL UINT32_MAX
struct nearest {
    /* A max-heap or, if all items are wanted, the items in order of arrival. */
    uint64_t *items;
    uint32_t count, cap, want;
};
void nearest_push(struct nearest *n, uint64_t key);
/* Sorts in ascending order. Nothing can be pushed afterwards. */
void nearest_sort(struct nearest *n);
/* Like nearest_sort(), but does at most `steps` steps per call. *done is 0 at first. Returns true
 * if it must be called again. */
bool nearest_sort_some(struct nearest *n, uint64_t *done, uint64_t steps);
void nearest_free(struct nearest *n);

/* What a search allocates is working memory, which its client pays for. What builds an index is part of that. */
static inline enum mem_tag scratch_tag(bool is_of_index)
{
    return is_of_index ? MEM_ENGINE : MEM_EXEC;
}

#define BEAM_HIDDEN 1u /* The node may be traversed, but not returned as a result. */
#define BEAM_WALKED 2u
struct beam {
    uint64_t *items; /* Each item's id is node << 2 | BEAM_…. */
    uint32_t count, cap;
    uint32_t want, found; /* `found` counts the items that are not hidden. */
    uint32_t next;        /* All items before this index have been expanded. */
    bool is_of_index;
};
void beam_begin(struct beam *b, uint32_t want); /* Empties the beam, and keeps its memory. */
void beam_push(struct beam *b, float distance, uint32_t node, bool hidden);
/* A quick test: false if beam_push() would certainly drop a node at this distance, as it does
 * most. */
HOT_INLINE bool beam_may_take(const struct beam *b, float distance)
{
    return b->found < b->want || near_key(distance, 0) <= b->items[b->count - 1];
}
/* Returns the number of the beam's items below `key`. */
HOT_INLINE uint32_t beam_place(const struct beam *b, uint64_t key)
{
    uint32_t at = 0;
    for (uint32_t size = b->count; size > 0;) {
        uint32_t half = size / 2;
        bool behind = b->items[at + half] < key;
        at = behind ? at + half + 1 : at;
        size = behind ? size - half - 1 : half;
    }
    return at;
}
/* Returns the nearest node that is not expanded yet and marks it as expanded, or returns
 * UINT32_MAX. */
uint32_t beam_next(struct beam *b);
void beam_free(struct beam *b);
static inline uint32_t beam_node(uint64_t item)
{
    return (uint32_t)item >> 2;
}

#endif
