/* shard/types/part.h: the digests by which copies compare a value, whole or in parts. Two nodes with
 * equal values get the same digests, whatever their encodings. Each call stands alone, so the value
 * may change between two parts. A part may come from another node, so any position is safe. */
#ifndef MOON_TYPES_PART_H
#define MOON_TYPES_PART_H

#include "shard/base/buf.h"
#include "shard/types/record.h"

/* Returns true if a value in memory is too large for one digest, and is compared in parts. */
bool value_is_large(const struct record *r);
uint64_t value_whole_digest(const struct record *r);
size_t value_digest_bytes(const struct record *r); /* Returns how many bytes that reads. */
/* Returns the bits of a digest that a cold record has room for. They are never 0. */
static inline uint32_t value_shorten(uint64_t digest)
{
    return ((uint32_t)digest & ((1u << 30) - 1)) | 1;
}

#define VALUE_PART_PLACES 128u /* A position in a JSON document has an index for each level. */
#define VALUE_PART_NAMES_BYTES_MAX (64u << 10)

struct value_part {
    uint64_t at[VALUE_PART_PLACES]; /* Where the part begins. Zeros are the value's start. */
    /* Each node has its own order of a hash or a set, so a part of those is a list of names. */
    struct bytes names;
    uint64_t digest, weight;
};
/* For a hash or a set, appends the names of the part at `at` and advances that. Returns whether
 * there are more parts. For other values it does nothing. */
bool value_part_name(const struct record *r, struct value_part *p, struct buf *names_out);
/* Sets `digest`. For an ordered value it also advances `at`, and returns whether there is more. */
bool value_part_digest(const struct record *r, struct value_part *p);

/* ---- For the types' digest_part hooks, which add elements until the part is full. */

void value_part_add(struct value_part *p, struct bytes content);
static inline void value_part_add_number(struct value_part *p, uint64_t number)
{
    value_part_add(p, bytes_view(&number, sizeof number));
}
bool value_part_is_full(const struct value_part *p);
/* The hook of a type whose `save` has the same cursors and output on every node. */
struct engine_value;
bool value_part_of_saved(const struct engine_value *v, struct value_part *p);

#endif
