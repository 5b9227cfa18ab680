/* shard/types/value_walk.h: visits all elements of a large set, hash or sorted set as they were
 * when the walk began, a few at a time. The value may change meanwhile, because elements are
 * visited just before they change.
 *
 * The elements are in a struct table whose buckets carry marks, as those of a keyspace do
 * (db/walk.c). They come in the table's order. A deleted value is freed as the walk advances.
 *
 * An engine's large value can be walked too. Its elements are effects (value_element.name), and
 * `see` gets a count of 0 at the end. */
#ifndef MOON_TYPES_VALUE_WALK_H
#define MOON_TYPES_VALUE_WALK_H

#include "shard/ds/table.h"
#include "shard/types/engine_value.h"

#define VALUE_WALK_NODES 64u
/* Smaller values are not walked, because they are quick to save at once. */
#define VALUE_WALK_LEN_MIN 1024u

struct value_walk { /* The struct must not move in memory until the walk has ended. */
    /* Receives some elements, borrowed for the call. It is called from steps, and in the middle of
     * commands. */
    void (*see)(struct value_walk *w, void *const *nodes, uint32_t count);
    struct value_walk *next;
    struct table *table;         /* NULL once all elements were visited. */
    struct engine_value *engine; /* The engine's value, if one is walked instead of a table. */
    struct engine_cursor cursor;
    enum value_type type;
    uint64_t len; /* The number of elements when the walk began. */
    uint32_t bucket, count;
    uint8_t mark;
    bool quiet; /* The walk was abandoned, so the remaining elements are not passed to `see`. */
    void *nodes[VALUE_WALK_NODES];
};
static inline bool value_walk_is_engine(const struct value_walk *w)
{
    return w->type >= ENGINE_TYPE_FIRST;
}
/* Returns true if the value can be walked. Lists, streams, strings, small values and those whose
 * elements have TTLs cannot. */
bool value_walk_fits(const struct record *r);
void value_walk_begin(struct value_walk *w, const struct record *r);
/* Returns true if there is more to do. */
bool value_walk_step(struct value_walk *w, uint32_t buckets);
/* One element of a value: a set's member, a hash's field and value, or a sorted set's member and
 * score. */
struct value_element {
    struct bytes name, value;
    double score;
};
struct value_element value_walk_element(const struct value_walk *w, const void *node);

/* Must be called before a value is freed. Returns false if a walk still needs it, after advancing
 * that walk by about `max`. */
bool value_walk_lets_go(const struct record *r, uint32_t max);

/* Returns true if there is room to hold a value of this size a second time. */
bool value_walk_may_copy(size_t bytes);

#endif
