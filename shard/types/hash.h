/* shard/types/hash.h: hashes, encoded as a listpack of fields and values, or as a struct table of
 * field-value nodes. A field may have an expiry time, in Unix milliseconds. record_due_ms() gives
 * the earliest; nothing here reads a clock.
 *
 * Bytes that are passed to a changing call must not point into the record that it changes. */
#ifndef MOON_TYPES_HASH_H
#define MOON_TYPES_HASH_H

#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/ds/bptree.h"
#include "shard/types/record.h"
#include "shard/types/window.h"

/* Returns an empty hash. */
MUST_CHECK struct record *hash_try_new(struct bytes key, int64_t expire_ms);
uint64_t hash_len(const struct record *r);
/* The value is borrowed until the hash changes. An integer of a packed hash is written into tmp. */
MUST_CHECK bool hash_get(const struct record *r, struct bytes field, char tmp[NUM_I64_TEXT_MAX],
                         struct bytes *value_out);
bool hash_has(const struct record *r, struct bytes field);
enum hash_set_result { HASH_NOMEM = -1, HASH_UPDATED, HASH_ADDED };
/* Sets a field and removes its TTL. If the field or value is too long, or there are too many
 * fields, the hash is first converted to the full encoding. */
enum hash_set_result hash_set(struct record **r, struct bytes field, struct bytes value);
/* Like hash_set(), but an existing field keeps its TTL. */
enum hash_set_result hash_set_value(struct record **r, struct bytes field, struct bytes value);
/* Converts the hash before several fields are stored, if `longest_bytes` is too long for a packed
 * one. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool hash_try_expect(struct record **r, size_t longest_bytes);
/* Returns true if the field existed. If the hash becomes empty, the caller must delete it. */
bool hash_delete(struct record **r, struct bytes field);

/* Returns a field's expiry time, -1 if it has none, or -2 if there is no such field. */
int64_t hash_time(const struct record *r, struct bytes field);
/* Returns true if the field has expired but is not dropped yet, as on a replica. Readers treat it
 * as missing. */
static inline bool hash_is_expired(const struct record *r, struct bytes field, int64_t now_ms)
{
    if (likely(!record_is_due(r, now_ms))) return false;
    int64_t time_ms = hash_time(r, field);
    return time_ms >= 0 && time_ms <= now_ms;
}
/* Sets an existing field's expiry time, or removes it with -1. Returns false, with nothing changed,
 * if memory runs out. */
MUST_CHECK bool hash_try_set_time(struct record **r, struct bytes field, int64_t time_ms);
uint64_t hash_times(const struct record *r); /* Returns how many fields have a TTL. */
/* Drops up to `max` expired fields, by time and then by name. Returns their number. */
uint64_t hash_drop_due(struct record *r, int64_t now_ms, uint64_t max);
/* Iterates over the fields that have a TTL, by expiry time and then by name. Any change of the hash
 * invalidates the iterator. */
struct hash_times_iter {
    struct bptree_cursor cursor;
    /* The record of a packed hash, or NULL for a full hash, which uses `cursor`. */
    const struct record *packed;
    const uint8_t *last;
    char tmp[NUM_I64_TEXT_MAX]; /* Holds a numeric field's text until the next call. */
};
void hash_times_start(const struct record *r, struct hash_times_iter *it_out);
MUST_CHECK bool hash_times_next(struct hash_times_iter *it, struct bytes *field_out,
                                int64_t *time_ms_out);

struct hash_iter { /* Any change of the hash invalidates an iterator. */
    const struct record *record;
    uint64_t at; /* The offset in a packed hash. */
    struct window window;
};
void hash_iter_start(const struct record *r, struct hash_iter *it_out);
/* Integer fields and values of a packed hash are written as text into tmp_f and tmp_v. */
MUST_CHECK bool hash_iter_next(struct hash_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                               char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out,
                               struct bytes *value_out);
/* Does one step of HSCAN and returns the next cursor. A packed hash takes a single step. */
uint64_t hash_scan(const struct record *r, uint64_t cursor,
                   void (*each)(void *ctx, struct bytes field, struct bytes value), void *ctx);
/* Picks a random field and its value. The hash must not be empty. */
void hash_random(const struct record *r, struct rng *rng, char tmp_f[NUM_I64_TEXT_MAX],
                 char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out, struct bytes *value_out);

#endif
