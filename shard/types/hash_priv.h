/* shard/types/hash_priv.h: declarations for hash.c: the full encoding of a hash (hash_full.c), and
 * the packed encoding with field TTLs (hash_timed.c). */
#ifndef MOON_TYPES_HASH_PRIV_H
#define MOON_TYPES_HASH_PRIV_H

#include "shard/ds/bptree.h"
#include "shard/ds/listpack.h"
#include "shard/ds/table.h"
#include "shard/types/hash.h"
#include "shard/types/record.h"

struct hash_full {
    struct table fields; /* The nodes, by field name. */
    struct bptree due;   /* The nodes that have a TTL, by expiry time. */
    uint64_t node_bytes; /* The allocated size of the nodes and their values. */
};
static_assert(offsetof(struct hash_full, fields) == 0, "value.c looks it up");

static inline struct hash_full *hash_full(const struct record *r)
{
    return record_out(r)->ptr;
}
static inline bool hash_is_full(const struct record *r)
{
    assert(record_type(r) == VALUE_HASH);
    return record_encoding(r) == ENC_HASHTABLE;
}

/* ---- Packed hashes. Those with RECORD_TIMED have a time after each value (hash_timed.c). */

/* The most fields of a packed hash with TTLs. It is low because finding the next field to expire
 * takes a linear search. */
#define HASH_TIMED_FIELDS_MAX 64u
static inline bool hash_is_timed(const struct record *r)
{
    return unlikely(r->flags & RECORD_TIMED);
}
static inline uint32_t hash_packed_stride(const struct record *r)
{
    return hash_is_timed(r) ? 3 : 2;
}
static inline const uint8_t *hash_packed_first(const struct record *r)
{
    return hash_is_timed(r) ? lp_next(lp_begin(record_blob(r))) : lp_begin(record_blob(r));
}
/* Converts a packed hash to the layout with an expiry time for each field. The caller must then set
 * at least one. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool hash_timed_try_begin(struct record **r);
/* Makes a listpack item for an expiry time. The item borrows *time_ms. */
void hash_timed_item(const int64_t *time_ms, struct lp_item *out);
int64_t hash_timed_read(const uint8_t *entry);
/* These three functions never move the record. They clear RECORD_TIMED if no field has a TTL
 * afterwards. */
void hash_timed_set(struct record *r, const uint8_t *field, int64_t time_ms);
void hash_timed_note_due(struct record *r);
uint64_t hash_timed_drop_due(struct record *r, int64_t now_ms, uint64_t max);
/* Returns the field after `after` (or the first, for NULL) by time and then by name, or NULL at the
 * end. */
const uint8_t *hash_timed_next(const struct record *r, const uint8_t *after, int64_t *time_ms_out);
/* Returns NULL if the field is missing. */
const uint8_t *hash_timed_find(const struct record *r, const struct lp_item *field);
uint64_t hash_timed_count(const struct record *r);

/* ---- The full encoding. */

/* Returns an empty hash that is sized for `count` fields, or NULL if memory runs out. */
struct hash_full *hash_full_try_new(uint64_t count);
void hash_full_free(struct hash_full *h);
/* The field must not exist yet. */
MUST_CHECK bool hash_full_try_add(struct hash_full *h, struct bytes field, struct bytes value);
/* With `keeps`, an existing field keeps its TTL. */
enum hash_set_result hash_full_set(struct hash_full *h, struct bytes field, struct bytes value,
                                   bool keeps);
bool hash_full_remove(struct hash_full *h, struct bytes field);
/* Returns NULL if the field is missing. */
const void *hash_full_find(const struct hash_full *h, struct bytes field);
/* Sets an existing field's expiry time, or removes it with -1. Returns false, with nothing changed,
 * if memory runs out. */
MUST_CHECK bool hash_full_try_set_time(struct hash_full *h, struct bytes field, int64_t time_ms);

struct bytes hash_node_field(const void *node);
struct bytes hash_node_value(const void *node);
int64_t hash_node_time(const void *node); /* Returns -1 if the field has no TTL. */

#endif
