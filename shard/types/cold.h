/* shard/types/cold.h: a cold record, whose value is on disk (RECORD_COLD, ENC_COLD). It keeps its
 * key, type, expiry and LRU/LFU stamp, and can be freed, overwritten or given another expiry. Its
 * record_out holds the value's location, which shard/offload interprets. */
#ifndef MOON_TYPES_COLD_H
#define MOON_TYPES_COLD_H

#include "shard/types/record.h"
#include "shard/types/value.h"

struct engine_value;

/* A cold record's record_out.ptr points to a struct that begins with these fields. */
struct cold_owner {
    void (*release)(const struct record_out *place);
    /* The placeholder that represents the cold value in an index (the type's `stand_in` hook in
     * engine_value.h), or NULL. */
    struct engine_value *stand_in;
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
