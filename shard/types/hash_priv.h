/* shard/types/hash_priv.h: the full encoding of a hash (hash_full.c), and the packed one with times (hash_timed.c), for hash.c. */
#ifndef MOON_TYPES_HASH_PRIV_H
#define MOON_TYPES_HASH_PRIV_H

#include "shard/ds/bptree.h"
#include "shard/ds/listpack.h"
#include "shard/ds/table.h"
#include "shard/types/hash.h"
#include "shard/types/record.h"

struct hash_full {
    struct table fields; /* of nodes, by field name */
    struct bptree due;   /* the nodes that have a time, by it */
    uint64_t node_bytes; /* nodes with what hangs off them, as allocated */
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

/* ---- packed ones. Those with RECORD_TIMED have a time after each value: hash_timed.c */

#define HASH_TIMED_FIELDS_MAX 64u /* Their order by time is found by searching, so there are few. */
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
/* Gives a hash of pairs room for times. The caller sets one next. False: out of memory, nothing changed. */
MUST_CHECK bool hash_timed_try_begin(struct record **r);
void hash_timed_item(const int64_t *time_ms, struct lp_item *out); /* borrows the time */
int64_t hash_timed_read(const uint8_t *entry);
/* These three leave the record where it is. It has no RECORD_TIMED afterwards if no time is left. */
void hash_timed_set(struct record *r, const uint8_t *field, int64_t time_ms);
void hash_timed_note_due(struct record *r);
uint64_t hash_timed_drop_due(struct record *r, int64_t now_ms, uint64_t max);
/* The field that follows `after` (NULL: the first) by time and then by name. NULL: there is none. */
const uint8_t *hash_timed_next(const struct record *r, const uint8_t *after, int64_t *time_ms_out);
const uint8_t *hash_timed_find(const struct record *r,
                               const struct lp_item *field); /* NULL: absent */
uint64_t hash_timed_count(const struct record *r);

/* ---- full ones */

/* An empty one sized for `count` fields. NULL: out of memory. */
struct hash_full *hash_full_try_new(uint64_t count);
void hash_full_free(struct hash_full *h);
/* Of a field that is absent. */
MUST_CHECK bool hash_full_try_add(struct hash_full *h, struct bytes field, struct bytes value);
/* keeps: a field that is there keeps its time. */
enum hash_set_result hash_full_set(struct hash_full *h, struct bytes field, struct bytes value,
                                   bool keeps);
bool hash_full_remove(struct hash_full *h, struct bytes field);
/* NULL: absent. */
const void *hash_full_find(const struct hash_full *h, struct bytes field);
/* -1: none. Of a field that is there; false: out of memory, nothing changed. */
MUST_CHECK bool hash_full_try_set_time(struct hash_full *h, struct bytes field, int64_t time_ms);

struct bytes hash_node_field(const void *node);
struct bytes hash_node_value(const void *node);
int64_t hash_node_time(const void *node); /* -1: none */

#endif
