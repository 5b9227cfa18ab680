/* shard/types/trail.h: the functions that change the elements of a list, set, sorted set or hash, or
 * a part of a string, first report to this thread's trail, which notes how to take the change back (exec/inverse.h). */
#ifndef MOON_TYPES_TRAIL_H
#define MOON_TYPES_TRAIL_H

#include "shard/types/list.h"

struct value_trail { /* Each function is called before the change, which may still fail. */
    /* Any number of elements may take the place of the `count` at that end of a list. */
    void (*end_changes)(const struct record *r, enum list_end end, uint64_t count);
    void (*index_changes)(const struct record *r, int64_t index);
    /* A member of a set or sorted set, or a field of a hash, is added, changed or removed. */
    void (*element_changes)(const struct record *r, struct bytes name);
    void (*time_changes)(const struct record *r, struct bytes field);
    void (*ranks_go)(const struct record *r, uint64_t first, uint64_t count);
    /* Some bytes of a string are overwritten. That it grows is not reported. */
    void (*bytes_change)(const struct record *r, uint64_t first, uint64_t count);
    void (*value_goes)(const struct record *r);
};
extern _Thread_local const struct value_trail *value_trail; /* Usually NULL. */

#endif
