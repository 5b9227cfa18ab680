/* engines/search/vector/nearest.h: two collections of near items. An item is a 64-bit number with
 * the distance in its upper half and an id in the lower, so that one comparison orders both.
 *
 * `nearest` keeps the `want` least, as a heap. `beam` keeps nodes in order during a walk: all that
 * are no farther than the want-th of those that may be found, so that the walk passes through
 * removed or filtered nodes. */
#ifndef MOON_SEARCH_VECTOR_NEAREST_H
#define MOON_SEARCH_VECTOR_NEAREST_H

#include "shard/base/attr.h"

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
    /* A heap with the greatest first or, if all are wanted, the order of arrival. */
    uint64_t *items;
    uint32_t count, cap, want;
};
void nearest_push(struct nearest *n, uint64_t key);
void nearest_sort(struct nearest *n); /* Sorts the least first. Nothing can be pushed afterwards. */
/* The same in so many steps at a time. *done is 0 at first. Returns true if it must be called again. */
bool nearest_sort_some(struct nearest *n, uint64_t *done, uint64_t steps);
void nearest_free(struct nearest *n);
/* Returns true if the key would be kept. */
HOT_INLINE bool nearest_takes(const struct nearest *n, uint64_t key)
{
    return n->count < n->want || key < n->items[0];
}

#define BEAM_HIDDEN 1u /* The node may be walked through, but not found. */
#define BEAM_WALKED 2u
struct beam {
    uint64_t *items; /* Each item's id is node << 2 | BEAM_…. */
    uint32_t count, cap;
    uint32_t want, found; /* `found` counts the items that are not hidden. */
    uint32_t next;        /* All items before this one have been walked. */
};
void beam_begin(struct beam *b, uint32_t want); /* Empties the beam, and keeps its memory. */
void beam_push(struct beam *b, float distance, uint32_t node, bool hidden);
/* False if beam_push() would surely drop it, as it does most. */
HOT_INLINE bool beam_may_take(const struct beam *b, float distance)
{
    return b->found < b->want || near_key(distance, 0) <= b->items[b->count - 1];
}
/* How many of its items are below `key`. */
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
/* Returns the nearest node that was not walked yet and marks it, or UINT32_MAX. */
uint32_t beam_next(struct beam *b);
void beam_free(struct beam *b);
static inline uint32_t beam_node(uint64_t item)
{
    return (uint32_t)item >> 2;
}

#endif
