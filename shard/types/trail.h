/* shard/types/trail.h: lets a script that may have to be undone change a large list or sorted set in
 * place. The functions that change the ends of a list, one of its elements, or the members of a
 * sorted set first report to this thread's trail, which notes how to take the change back. */
#ifndef MOON_TYPES_TRAIL_H
#define MOON_TYPES_TRAIL_H

#include "shard/types/list.h"

struct value_trail { /* Each function is called before the change, which may still fail. */
    void (*list_grows)(const struct record *r, enum list_end end);
    void (*list_shrinks)(const struct record *r, enum list_end end, uint64_t count);
    void (*element_changes)(const struct record *r, int64_t index);
    void (*member_changes)(const struct record *r, struct bytes member);
    void (*ranks_go)(const struct record *r, uint64_t first, uint64_t count);
};
extern _Thread_local const struct value_trail *value_trail; /* Usually NULL. */

#endif
