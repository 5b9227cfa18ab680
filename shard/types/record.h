/* shard/types/record.h: the block that holds a key and its value.
 *
 *   head 8 B | expiry i64 (RECORD_EXPIRES) | struct record_out 16 B (RECORD_OUT) |
 *   key length u32 (RECORD_LONG_KEY) | key | inline value (value_len bytes, unless RECORD_OUT)
 *
 * A record is one slab block. Small values (the whole record ≤ RECORD_INLINE_MAX) are stored
 * inline: strings, integers (8 bytes, host order) and packed collections alike. For larger values
 * record_out points to a headerless block (strings, packed), or the struct of a full encoding.
 * Records move when they are resized: every function that may do so takes struct record ** and
 * stores the new address, which db_commit() puts into the table. One shard thread owns a record. */
#ifndef MOON_TYPES_RECORD_H
#define MOON_TYPES_RECORD_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/limits.h"
#include "shard/base/mem.h"

enum value_type {
    VALUE_STRING,
    VALUE_LIST,
    VALUE_SET,
    VALUE_ZSET,
    VALUE_HASH,
    VALUE_STREAM,
    /* The values 6 to 14 and 16 to 31 are types of engines (engine_value.h). */
    VALUE_NONE = 15
};
enum value_encoding {
    ENC_RAW,
    ENC_EMBSTR,
    ENC_INT,
    ENC_LISTPACK,
    ENC_QUICKLIST,
    ENC_INTSET,
    ENC_HASHTABLE,
    ENC_SKIPLIST,
    ENC_STREAM,
    ENC_ENGINE,
    ENC_COLD
};
enum {
    RECORD_EXPIRES = 1,
    RECORD_OUT = 2,
    RECORD_LONG_KEY = 4,
    RECORD_TIMED = 8, /* Some fields or members have TTLs. record_due_ms() gives the earliest. */
    RECORD_TYPE_HIGH = 16, /* The fifth bit of the value type, whose low four bits are in `kind`. */
    RECORD_COLD = 32,      /* The value is on disk (cold.h). */
    RECORD_BLESSED = 64, /* The key is never evicted. db_commit() passes this on to a new value. */
};

struct record {
    uint8_t kind; /* The type is in the low 4 bits, and the encoding in the high 4. */
    uint8_t flags;
    uint8_t lru[3];     /* The LRU clock or LFU counter, or 0 if the policy needs neither. */
    uint8_t key_len;    /* Unused with RECORD_LONG_KEY. */
    uint16_t value_len; /* The length of an inline value. */
};
static_assert(sizeof(struct record) == 8, "head of every key");

struct record_out {
    void *ptr;
    union {
        struct {          /* For strings and packed blobs. */
            uint32_t len; /* The bytes in use. */
            uint32_t cap; /* The allocated size, which is needed to free the blob. */
        };
        /* A full encoding may use this field. A hash or set keeps its earliest expiry here. */
        int64_t due_ms;
    };
};
static_assert(sizeof(struct record_out) == 16, "as drawn above");

static inline enum value_type record_type(const struct record *r)
{
    return (enum value_type)((r->kind & 15) | (r->flags & RECORD_TYPE_HIGH));
}
static inline enum value_encoding record_encoding(const struct record *r)
{
    return (enum value_encoding)(r->kind >> 4);
}
static inline void record_set_kind(struct record *r, enum value_type t, enum value_encoding e)
{
    r->kind = (uint8_t)(((unsigned)t & 15) | (unsigned)e << 4);
    /* The bit is never cleared, because a record of a type above 15 never changes its type. */
    r->flags |= (uint8_t)t & RECORD_TYPE_HIGH;
}
static inline bool record_is_cold(const struct record *r)
{
    return r->flags & RECORD_COLD;
}
static inline size_t record__out_offset(const struct record *r)
{
    return 8u + (r->flags & RECORD_EXPIRES ? 8u : 0u);
}
static inline size_t record__key_offset(const struct record *r)
{
    return record__out_offset(r) + (r->flags & RECORD_OUT ? 16u : 0u) +
           (r->flags & RECORD_LONG_KEY ? 4u : 0u);
}
static inline struct bytes record_key(const struct record *r)
{
    size_t at = record__key_offset(r);
    const uint8_t *p = (const uint8_t *)r + at;
    uint32_t len = r->key_len;
    if (unlikely(r->flags & RECORD_LONG_KEY)) memcpy(&len, p - 4, 4);
    return bytes_view(p, len);
}
/* Returns -1 if the key does not expire. */
static inline int64_t record_expire_ms(const struct record *r)
{
    int64_t ms = -1;
    if (r->flags & RECORD_EXPIRES) memcpy(&ms, (const uint8_t *)r + 8, 8);
    return ms;
}
static inline bool record_expired(const struct record *r, int64_t now_ms)
{
    return unlikely(r->flags & RECORD_EXPIRES) && record_expire_ms(r) <= now_ms;
}
static inline struct record_out *record_out(const struct record *r)
{
    return (struct record_out *)((uintptr_t)r + record__out_offset(r));
}
#define RECORD_TIMES (RECORD_EXPIRES | RECORD_TIMED)
/* Returns the earliest field expiry of a packed hash. It is defined in hash_timed.c. */
int64_t record__packed_due_ms(const struct record *r) __attribute__((pure));
/* Returns the earliest time at which the record or one of its elements expires, or -1. */
static inline int64_t record_due_ms(const struct record *r)
{
    int64_t ms = record_expire_ms(r);
    if (likely(!(r->flags & RECORD_TIMED))) return ms;
    int64_t field_ms =
        record_encoding(r) == ENC_LISTPACK ? record__packed_due_ms(r) : record_out(r)->due_ms;
    return ms == -1 || field_ms < ms ? field_ms : ms;
}
static inline bool record_is_due(const struct record *r, int64_t now_ms)
{
    return unlikely(r->flags & RECORD_TIMES) && record_due_ms(r) <= now_ms;
}
/* The value's bytes as stored: inline or the out-of-line blob (not for full encodings). */
static inline struct bytes record_blob(const struct record *r)
{
    if (r->flags & RECORD_OUT) {
        const struct record_out *o = record_out(r);
        return bytes_view(o->ptr, o->len);
    }
    struct bytes key = record_key(r);
    return bytes_view(key.data + key.len, r->value_len);
}

/* Returns true if record_out.ptr is a structure of the value's type. All other values are blobs. */
static inline bool record_is_full(const struct record *r)
{
    enum value_encoding e = record_encoding(r);
    return e == ENC_QUICKLIST || e >= ENC_HASHTABLE;
}
/* Returns true if a value of value_len bytes is stored inline. It is if the whole record stays
 * within RECORD_INLINE_MAX, or if the value is no larger than the record_out that would replace
 * it. */
static inline bool record_fits_inline(size_t key_len, size_t value_len, bool expires)
{
    size_t rest = 8u + (expires ? 8u : 0u) + (key_len > UINT8_MAX ? 4u : 0u) + key_len;
    return value_len <= sizeof(struct record_out) ||
           (value_len < RECORD_INLINE_MAX && rest + value_len <= RECORD_INLINE_MAX);
}
/* Only these functions may allocate and free a blob's record_out.ptr. *cap_out, for record_out.cap,
 * is the whole size class, and at least `len`. */
MUST_CHECK void *record_blob_try_alloc(uint32_t len, uint32_t *cap_out);
void record_blob_free(void *ptr, uint32_t cap);

/* Returns a record without a value, or NULL if memory runs out. With `out` it has a zeroed
 * record_out. Otherwise it has value_len uninitialised inline bytes, which record_fits_inline()
 * must allow. expire_ms is -1 for no expiry. */
MUST_CHECK struct record *record_try_new(struct bytes key, enum value_type t, enum value_encoding e,
                                         uint32_t value_len, bool out, int64_t expire_ms);
/* Resizes a blob and keeps its common prefix. It moves inline or out of line as the size requires,
 * and an out-of-line blob grows with slack. Returns false, with nothing changed, if memory runs
 * out. */
MUST_CHECK bool record_try_resize_blob(struct record **r, uint32_t value_len);
/* Returns a record whose blob is a copy of `value`, inline if it fits. */
MUST_CHECK struct record *record_try_new_blob(struct bytes key, enum value_type t,
                                              enum value_encoding e, struct bytes value,
                                              int64_t expire_ms);
/* Frees a record's blob, and makes `full` its record_out.ptr. The key, expiry and stamp stay. */
MUST_CHECK bool record_try_set_full(struct record **r, enum value_encoding e, void *full);
/* Adds, changes or (-1) removes the expiry. */
MUST_CHECK bool record_try_set_expire(struct record **r, int64_t expire_ms);
/* Gives the record another key, for RENAME. *r becomes the renamed record. */
MUST_CHECK bool record_try_rename(struct record **r, struct bytes key);
/* Frees the record and its value at once. For large values, see value_free_slice(). */
void record_free(struct record *r);
/* Frees only the record's own block. Its blob or full value must have been freed or taken over. */
void record_free_shell(struct record *r);
/* Returns the size of the record's own slab block. */
size_t record_block_bytes(const struct record *r);

#endif
