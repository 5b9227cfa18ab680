/* shard/types/value.h: what all value types have in common, and the thresholds of their encodings. */
#ifndef MOON_TYPES_VALUE_H
#define MOON_TYPES_VALUE_H

#include "shard/types/record.h"

/* The thresholds of the encodings, from CONFIG. They change only between iterations of the thread
 * that owns the configuration. Other threads may see the old or the new value. */
struct type_limits {
    uint32_t hash_listpack_entries, hash_listpack_value;
    uint32_t set_intset_entries, set_listpack_entries, set_listpack_value;
    uint32_t zset_listpack_entries, zset_listpack_value;
    /* A number of entries if positive; -1 to -5 mean 4, 8, 16, 32 and 64 KiB. */
    int32_t list_listpack_size;
    uint32_t list_compress_depth; /* The setting is accepted, but lists are never compressed. */
    /* The limits of one block of a stream, or 0 for none. */
    uint32_t stream_node_bytes, stream_node_entries;
};
extern struct type_limits type_limits; /* Initialized with Redis 7.4's defaults. */

const char *value_type_name(enum value_type t); /* Returns the name that TYPE shows. */
/* Returns the name that OBJECT ENCODING shows. */
const char *value_encoding_name(const struct record *r);
/* Returns VALUE_NONE for an unknown name. */
enum value_type value_type_by_name(struct bytes name);
/* Returns the number of a collection's elements, or of a string's bytes. */
uint64_t value_len(const struct record *r);
/* Returns the memory of the record and its value, in O(1). */
size_t value_bytes(const struct record *r);
/* Returns a deep copy under another key with the same expiry, or NULL if memory runs out. */
MUST_CHECK struct record *value_try_copy(const struct record *r, struct bytes key);
/* Returns the work of freeing the value, in elements. It decides whether that is done in slices. */
uint64_t value_free_cost(const struct record *r);
/* Frees up to `max` elements of the value; true when record and value are gone. */
bool value_free_slice(struct record *r, uint32_t max);
/* These prefetch what a lookup of the element with this hash (hash_bytes()) will read in a large
 * hash, set or sorted set, and do nothing for other values. They run in sweeps over a batch of
 * commands: first the bucket, and later the element. The record itself must be in the cache. As in
 * ds/table.h, a result of true asks for value_prefetch_overflow() in one more sweep. */
void value_prefetch_bucket(const struct record *r, uint64_t element_hash);
bool value_prefetch_item(const struct record *r, uint64_t element_hash);
void value_prefetch_overflow(const struct record *r, uint64_t element_hash);
/* A digest of the contents independent of encoding and (for unordered types) of order. */
uint64_t value_digest(const struct record *r);
/* Checks the value's structure, for tests and DEBUG. */
bool value_check(const struct record *r);

#endif
