/* shard/ds/intset.h: a small set of integers as a sorted array of one width. The functions work on
 * a blob and allocate nothing.
 *
 * A blob begins with a u32 that holds the count (low 30 bits) and the width (0, 1 or 2, for two,
 * four or eight bytes). The integers follow in ascending order, and then unused space. As in Redis,
 * the width grows with the largest member and never shrinks. */
#ifndef MOON_DS_INTSET_H
#define MOON_DS_INTSET_H

#include "shard/base/assert.h"
#include "shard/base/bytes.h"

#define INTSET_HEAD_BYTES 4u
#define INTSET_COUNT_MAX ((1u << 30) - 1)

static inline uint32_t intset__head(struct bytes blob)
{
    uint32_t head;
    assert(blob.len >= INTSET_HEAD_BYTES);
    memcpy(&head, blob.data, sizeof head);
    return head;
}
static inline uint32_t intset_count(struct bytes blob)
{
    return intset__head(blob) & INTSET_COUNT_MAX;
}
static inline uint32_t intset_width(struct bytes blob)
{
    return intset__head(blob) >> 30;
}
/* The narrowest width that holds v. */
static inline uint32_t intset_width_of(int64_t v)
{
    if (v >= INT16_MIN && v <= INT16_MAX) return 0;
    return v >= INT32_MIN && v <= INT32_MAX ? 1 : 2;
}
static inline size_t intset_bytes(uint32_t width, uint32_t count)
{
    return INTSET_HEAD_BYTES + ((size_t)count << (width + 1));
}
/* Writes an empty set into INTSET_HEAD_BYTES bytes. */
void intset_init(uint8_t *blob);
/* Returns the member at `index`, in ascending order. */
int64_t intset_get(struct bytes blob, uint32_t index);
/* Finds the index of v. If v is missing, returns false and gives the index of the first larger
 * member. */
bool intset_find(struct bytes blob, int64_t v, uint32_t *index_out);
/* Converts the members to a greater width. The blob must have space for that. */
void intset_widen(uint8_t *blob, uint32_t width);
/* Inserts v before the member at `index`. The blob must have the space and the width for it. */
void intset_insert(uint8_t *blob, uint32_t index, int64_t v);
void intset_remove(uint8_t *blob, uint32_t index);
/* Validates untrusted bytes, without reading outside them. */
bool intset_check(struct bytes blob);

#endif
