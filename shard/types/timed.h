/* shard/types/timed.h: the TTLs of elements, which are the fields of a hash or the members of a set.
 * A set keeps them in a hash of its own, so most calls lead to hash.h. Times are Unix milliseconds. */
#ifndef MOON_TYPES_TIMED_H
#define MOON_TYPES_TIMED_H

#include "shard/types/hash.h"
#include "shard/types/set.h"

/* Returns the hash that has the TTLs of a record with RECORD_TIMED. */
static inline const struct record *timed__hash(const struct record *r)
{
    return record_type(r) == VALUE_SET ? set_times(r) : r;
}

/* Returns how many elements have a TTL. The record may be of any type. */
static inline uint64_t timed_count(const struct record *r)
{
    return r->flags & RECORD_TIMED ? hash_times(timed__hash(r)) : 0;
}

/* Like hash_times_start(). Go on with hash_times_next(). */
static inline void timed_start(const struct record *r, struct hash_times_iter *it_out)
{
    hash_times_start(r->flags & RECORD_TIMED ? timed__hash(r) : r, it_out);
}

/* Returns true if the element has expired but is not dropped yet, as on a replica. */
static inline bool timed_is_expired(const struct record *r, struct bytes name, int64_t now_ms)
{
    return unlikely(r->flags & RECORD_TIMED) && hash_is_expired(timed__hash(r), name, now_ms);
}

/* Returns the number of elements that have not expired. */
static inline uint64_t timed_live_count(const struct record *r, int64_t now_ms)
{
    struct hash_times_iter it;
    struct bytes name;
    int64_t time_ms;
    uint64_t count = record_type(r) == VALUE_SET ? set_len(r) : hash_len(r);
    if (likely(!record_is_due(r, now_ms))) return count;
    for (timed_start(r, &it); hash_times_next(&it, &name, &time_ms) && time_ms <= now_ms;)
        count--;
    return count;
}

/* The following are hash_time(), hash_try_set_time(), hash_delete() and hash_drop_due() for both types. */

static inline int64_t timed_get(const struct record *r, struct bytes name)
{
    return record_type(r) == VALUE_SET ? set_time(r, name) : hash_time(r, name);
}

MUST_CHECK static inline bool timed_try_set(struct record **r, struct bytes name, int64_t time_ms)
{
    return (record_type(*r) == VALUE_SET ? set_try_set_time : hash_try_set_time)(r, name, time_ms);
}

static inline bool timed_delete(struct record **r, struct bytes name)
{
    return (record_type(*r) == VALUE_SET ? set_remove : hash_delete)(r, name);
}

static inline uint64_t timed_drop_due(struct record *r, int64_t now_ms, uint64_t max)
{
    return (record_type(r) == VALUE_SET ? set_drop_due : hash_drop_due)(r, now_ms, max);
}

#endif
