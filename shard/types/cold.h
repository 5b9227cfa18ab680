/* shard/types/cold.h: a cold record, whose value is on disk (RECORD_COLD, ENC_COLD). It keeps its
 * key, type, expiry and LRU/LFU stamp, and can be freed, overwritten or given another expiry. Its
 * record_out holds the value's location, which shard/offload interprets. */
#ifndef MOON_TYPES_COLD_H
#define MOON_TYPES_COLD_H

#include "shard/base/minmax.h"
#include "shard/types/engine_value.h"
#include "shard/types/record.h"
#include "shard/types/value.h"

/* A cold record's record_out.ptr points to a struct that begins with these fields. */
struct cold_owner {
    void (*release)(const struct record_out *place);
    /* The placeholder that represents the cold value in an index (the type's `stand_in` hook in
     * engine_value.h), or NULL. */
    struct engine_value *stand_in;
    /* The value's size on disk, with this struct's, and its size in memory. Both are 0 if the owner has
     * several values. */
    uint32_t disk_bytes, loaded_bytes;
};

/* Together, record_out's `len` and `cap` have three fields. From the lowest bit on, these are the
 * value's size and its offset in the owner, and its short digest (section.h) or 0. */
#define COLD_BYTES_BITS 16u
#define COLD_OFFSET_BITS 18u
#define COLD_SHARED_GROWTH 16u
#define COLD_SHARED_BYTES 4096u
struct cold_place {
    uint32_t bytes, offset, digest;
};

static inline struct cold_place cold_unpack(const struct record_out *out)
{
    uint64_t word = (uint64_t)out->len << 32 | out->cap;
    return (struct cold_place){.bytes = (uint32_t)word & ((1u << COLD_BYTES_BITS) - 1),
                               .offset = (uint32_t)(word >> COLD_BYTES_BITS) &
                                         ((1u << COLD_OFFSET_BITS) - 1),
                               .digest = (uint32_t)(word >> (COLD_BYTES_BITS + COLD_OFFSET_BITS))};
}

static inline struct record_out cold_pack(struct cold_owner *owner, struct cold_place p)
{
    uint64_t word =
        ((uint64_t)p.digest << COLD_OFFSET_BITS | p.offset) << COLD_BYTES_BITS | p.bytes;
    return (struct record_out){.ptr = owner, .len = (uint32_t)(word >> 32), .cap = (uint32_t)word};
}

/* Returns the short digest that the value had when it was offloaded, or 0 if it was large. */
static inline uint32_t cold_digest(const struct record *r)
{
    return cold_unpack(record_out(r)).digest;
}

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
    uint32_t bytes = cold_unpack(record_out(r)).bytes;
    return bytes != 0 ? bytes : ((const struct cold_owner *)record_out(r)->ptr)->disk_bytes;
}

/* The most memory that a value may take if it shares its owner. A larger one gets an owner of its own. */
static inline size_t cold_shared_bytes_max(uint32_t disk_bytes)
{
    return max_u64((uint64_t)COLD_SHARED_GROWTH * disk_bytes, COLD_SHARED_BYTES);
}

/* Returns the most that the value takes once it is loaded. It is exact for a large one. */
static inline size_t cold_loaded_bytes(const struct record *r)
{
    uint32_t bytes = cold_unpack(record_out(r)).bytes;
    return bytes != 0 ? cold_shared_bytes_max(bytes)
                      : ((const struct cold_owner *)record_out(r)->ptr)->loaded_bytes;
}

/* Returns what the type of v, which is r's value or its stand-in, keeps beside the value. */
static inline size_t value_aside_bytes(const struct record *r, const struct engine_value *v)
{
    return v->type->aside_bytes + (v->type->copies_key ? record_key(r).len : 0);
}

/* Returns the size of any record, in memory and on disk together. */
static inline size_t value_stored_bytes(const struct record *r)
{
    size_t bytes = value_bytes(r);
    if (likely(!record_is_cold(r)))
        return record_is_engine(r) ? bytes + value_aside_bytes(r, engine_value_of(r)) : bytes;
    const struct engine_value *stand_in = cold_stand_in(r);
    if (stand_in != NULL) bytes += (size_t)stand_in->counted + value_aside_bytes(r, stand_in);
    return bytes + cold_disk_bytes(r);
}

#endif
