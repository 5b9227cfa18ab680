/* shard/types/cold.h: a record whose value is on disk (RECORD_COLD, ENC_COLD). Key, type, expiry and stamp are as ever, and
 * it can be freed, overwritten or given another expiry. Its record_out says where the value lies, in terms of shard/offload. */
#ifndef MOON_TYPES_COLD_H
#define MOON_TYPES_COLD_H

#include "shard/types/record.h"
#include "shard/types/value.h"

/* The head of whatever record_out.ptr of a cold record points to. */
struct cold_owner {
    void (*release)(const struct record_out *place);
};

static inline void cold_release(const struct record *r)
{
    const struct cold_owner *owner = record_out(r)->ptr;
    owner->release(record_out(r));
}

/* What the value takes on disk. */
static inline uint32_t cold_disk_bytes(const struct record *r)
{
    return record_out(r)->cap;
}

/* Of any record: what it takes in memory and on disk together. */
static inline size_t value_stored_bytes(const struct record *r)
{
    return value_bytes(r) + (record_is_cold(r) ? cold_disk_bytes(r) : 0);
}

#endif
