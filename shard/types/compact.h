/* shard/types/compact.h: moves records and their values off sparse pages (base/compact.h), without
 * changing their content. */
#ifndef MOON_TYPES_COMPACT_H
#define MOON_TYPES_COMPACT_H

#include "shard/types/record.h"

/* Moves the record and its blob. Returns its new address, which the caller puts into the table. */
MUST_CHECK struct record *record_compact(struct record *r);

/* The position at which the compaction of a large value continues. It starts zeroed, and stays
 * valid even if the value changes between steps. */
struct value_cursor {
    uint64_t at[4];
};
/* True if the value has parts that value_compact() moves. */
bool value_has_parts(const struct record *r);
/* Moves a few of the value's allocations. Returns true if there are more. */
bool value_compact(struct record *r, struct value_cursor *cursor);

#endif
