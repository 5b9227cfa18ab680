/* shard/types/hash.h: hashes. Encodings: listpack (field, value, …), hashtable (struct table of
 * field-value nodes). Fields may have times (Unix, in milliseconds), from which on they are to be dropped: what is due,
 * record_due_ms() tells; nothing here looks at a clock.
 *
 * Bytes given to a changing call must not lie inside the record that it changes. */
#ifndef MOON_TYPES_HASH_H
#define MOON_TYPES_HASH_H

#include "shard/base/num.h"
#include "shard/base/rng.h"
#include "shard/ds/bptree.h"
#include "shard/types/record.h"
#include "shard/types/window.h"

MUST_CHECK struct record *hash_try_new(struct bytes key, int64_t expire_ms); /* empty */
uint64_t hash_len(const struct record *r);
/* Borrowed until the hash changes; integers of packed hashes are written into tmp. */
MUST_CHECK bool hash_get(const struct record *r, struct bytes field, char tmp[NUM_I64_TEXT_MAX],
                         struct bytes *value_out);
bool hash_has(const struct record *r, struct bytes field);
enum hash_set_result { HASH_NOMEM = -1, HASH_UPDATED, HASH_ADDED };
/* A field or value too long, or one field too many, converts to the full encoding first. The field has no time then. */
enum hash_set_result hash_set(struct record **r, struct bytes field, struct bytes value);
/* The same; a field that is there keeps its time. */
enum hash_set_result hash_set_value(struct record **r, struct bytes field, struct bytes value);
/* For a command that stores several fields: converts at once if one of them, the longest of
 * longest_bytes, is too long for a packed hash. False: out of memory, nothing changed. */
MUST_CHECK bool hash_try_expect(struct record **r, size_t longest_bytes);
/* True: it was there. The last field may go: an empty hash is the caller's to delete. */
bool hash_delete(struct record **r, struct bytes field);

/* -2: no such field, -1: it has none. */
int64_t hash_time(const struct record *r, struct bytes field);
/* Past its time but not dropped, as on a replica: readers treat the field as absent. */
static inline bool hash_is_expired(const struct record *r, struct bytes field, int64_t now_ms)
{
    if (likely(!record_is_due(r, now_ms))) return false;
    int64_t time_ms = hash_time(r, field);
    return time_ms >= 0 && time_ms <= now_ms;
}
/* -1: none. The field is there. False: out of memory, nothing changed. */
MUST_CHECK bool hash_try_set_time(struct record **r, struct bytes field, int64_t time_ms);
uint64_t hash_times(const struct record *r); /* how many fields have one */
/* Drops up to `max` fields whose time has come, the earliest first, equal ones by name. Returns how many. */
uint64_t hash_drop_due(struct record *r, int64_t now_ms, uint64_t max);
struct hash_times_iter { /* the fields that have times, in that order; invalid after any change */
    struct bptree_cursor cursor;
    const struct record *packed; /* NULL: the cursor is used */
    const uint8_t *last;
    char tmp[NUM_I64_TEXT_MAX]; /* a field that is a number lies here, until the next call */
};
void hash_times_start(const struct record *r, struct hash_times_iter *it_out);
MUST_CHECK bool hash_times_next(struct hash_times_iter *it, struct bytes *field_out,
                                int64_t *time_ms_out);

struct hash_iter { /* invalid after any change */
    const struct record *record;
    uint64_t at; /* offset in a packed hash */
    struct window window;
};
void hash_iter_start(const struct record *r, struct hash_iter *it_out);
/* tmp_f and tmp_v hold integers of packed entries. */
MUST_CHECK bool hash_iter_next(struct hash_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                               char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out,
                               struct bytes *value_out);
/* SCAN step: packed hashes come whole (next cursor 0). Returns the next cursor. */
uint64_t hash_scan(const struct record *r, uint64_t cursor,
                   void (*each)(void *ctx, struct bytes field, struct bytes value), void *ctx);
/* A random field with its value; the hash is not empty. */
void hash_random(const struct record *r, struct rng *rng, char tmp_f[NUM_I64_TEXT_MAX],
                 char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field_out, struct bytes *value_out);

#endif
