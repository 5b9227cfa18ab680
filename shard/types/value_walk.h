/* shard/types/value_walk.h: all elements of a large set, hash or sorted set as they were when the walk began, a few at a time,
 * whatever happens to the value meanwhile: what is about to change is seen before.
 *
 * The elements lie in a struct table whose buckets carry marks as those of a keyspace do (db/walk.c). A value that is deleted
 * is freed as the walk goes on. Elements come in the order of the table.
 *
 * A large value of an engine is walked too. Its elements are effects (value_element.name), and `see` is told of the end by a
 * count of 0. */
#ifndef MOON_TYPES_VALUE_WALK_H
#define MOON_TYPES_VALUE_WALK_H

#include "shard/ds/table.h"
#include "shard/types/engine_value.h"

#define VALUE_WALK_NODES 64u
/* Smaller ones are quickly taken whole. */
#define VALUE_WALK_LEN_MIN 1024u

struct value_walk { /* stays where it is until it is over */
    /* Some elements, borrowed for the call: in steps, and in the midst of a command. */
    void (*see)(struct value_walk *w, void *const *nodes, uint32_t count);
    struct value_walk *next;
    struct table *table;         /* NULL: all were seen */
    struct engine_value *engine; /* instead of a table */
    struct engine_cursor cursor;
    enum value_type type;
    uint64_t len; /* when it began */
    uint32_t bucket, count;
    uint8_t mark;
    bool quiet; /* nobody wants to see the rest */
    void *nodes[VALUE_WALK_NODES];
};
static inline bool value_walk_is_engine(const struct value_walk *w)
{
    return w->type >= ENGINE_TYPE_FIRST;
}
/* Can it be walked? Not lists, streams and strings, small values, nor hashes with times of fields. */
bool value_walk_fits(const struct record *r);
void value_walk_begin(struct value_walk *w, const struct record *r);
/* True: more to do. */
bool value_walk_step(struct value_walk *w, uint32_t buckets);
/* An element: a member; a field and its value; a member and its score. */
struct value_element {
    struct bytes name, value;
    double score;
};
struct value_element value_walk_element(const struct value_walk *w, const void *node);

/* Before a value is freed. False: a walk needs it still, and did about `max` of what it has to do. */
bool value_walk_lets_go(const struct record *r, uint32_t max);

#endif
