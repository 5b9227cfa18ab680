/* shard/types/compact.h: records and their values move off sparse pages (base/compact.h). No content changes. */
#ifndef MOON_TYPES_COMPACT_H
#define MOON_TYPES_COMPACT_H

#include "shard/types/record.h"

/* Moves the record and its blob. Returns its place, which the caller puts into the table. */
MUST_CHECK struct record *record_compact(struct record *r);

/* Where the compaction of a full encoding goes on. Zero is the start. It stays valid whatever happens to the value. */
struct value_cursor {
    uint64_t at[2];
};
/* True if the value has parts that value_compact() moves. */
bool value_has_parts(const struct record *r);
/* Moves a few parts. True: there are more. */
bool value_compact(struct record *r, struct value_cursor *cursor);

#endif
