/* shard/types/section.h: the digests by which copies compare a value, whole or in sections. Two nodes with
 * equal values get the same digests, whatever their encodings. Each call stands alone, so the value
 * may change between two sections. A section may come from another node, so any position is safe. */
#ifndef MOON_TYPES_SECTION_H
#define MOON_TYPES_SECTION_H

#include "shard/base/buf.h"
#include "shard/types/record.h"

/* Returns true if a value in memory is too large for one digest, and is compared in sections. */
bool value_is_large(const struct record *r);
uint64_t value_whole_digest(const struct record *r);
size_t value_digest_bytes(const struct record *r); /* Returns how many bytes that reads. */
/* Returns the bits of a digest that a cold record has room for. They are never 0. */
static inline uint32_t value_shorten(uint64_t digest)
{
    return ((uint32_t)digest & ((1u << 30) - 1)) | 1;
}

#define VALUE_SECTION_PLACES 128u /* A position in a JSON document has an index for each level. */
#define VALUE_SECTION_NAMES_BYTES_MAX (64u << 10)

struct value_section {
    uint64_t at[VALUE_SECTION_PLACES]; /* Where the section begins. Zeros are the value's start. */
    /* Each node has its own order of a hash or a set, so a section of those is a list of names. */
    struct bytes names;
    uint64_t digest, weight;
};
/* For a hash or a set, appends the names of the section at `at` and advances that. Returns whether
 * there are more sections. For other values it does nothing. */
bool value_section_name(const struct record *r, struct value_section *p, struct buf *names_out);
/* Sets `digest`. For an ordered value it also advances `at`, and returns whether there is more. */
bool value_section_digest(const struct record *r, struct value_section *p);

/* ---- For the types' digest_section hooks, which add elements until the section is full. */

void value_section_add(struct value_section *p, struct bytes content);
static inline void value_section_add_number(struct value_section *p, uint64_t number)
{
    value_section_add(p, bytes_view(&number, sizeof number));
}
bool value_section_is_full(const struct value_section *p);
/* The hook of a type whose `save` has the same cursors and output on every node. */
struct engine_value;
bool value_section_of_saved(const struct engine_value *v, struct value_section *p);

#endif
