/* shard/types/cold.h: a record whose value is on disk (RECORD_COLD, ENC_COLD). It keeps its key,
 * type, expiry and stamp, and can be freed, overwritten or given another expiry. Its record_out
 * holds the value's location, which shard/offload interprets. */
#ifndef MOON_TYPES_COLD_H
#define MOON_TYPES_COLD_H

#include "shard/types/record.h"
#include "shard/types/value.h"

struct engine_value;

/* The struct that a cold record's record_out.ptr points to begins with this. */
struct cold_owner {
    void (*release)(const struct record_out *place);
    struct engine_value
        *stand_in; /* What the type's `stand_in` returned (engine_value.h), or NULL. */
};

static inline struct engine_value *cold_stand_in(const struct record *r)
{
    return ((const struct cold_owner *)record_out(r)->ptr)->stand_in;
}

static inline void cold_release(const struct record *r)
{
    const struct cold_owner *owner = record_out(r)->ptr;
    owner->release(record_out(r));
}

/* Returns the value's size on disk. */
static inline uint32_t cold_disk_bytes(const struct record *r)
{
    return record_out(r)->cap;
}

/* Returns the size of any record, in memory and on disk together. */
static inline size_t value_stored_bytes(const struct record *r)
{
    return value_bytes(r) + (record_is_cold(r) ? cold_disk_bytes(r) : 0);
}

#endif
