/* engines/search/field/lap.h: compacts an index's structures in short steps (shard/base/compact.h), on
 * the thread of its shard. They may change between two steps. What is missed then waits for the next lap. */
#ifndef MOON_SEARCH_LAP_H
#define MOON_SEARCH_LAP_H

#include "shard/base/compact.h"

/* The position in one structure. It starts zeroed. A function that takes it does one step, and returns
 * true if there are more. */
struct lap {
    uint32_t at;
    uint32_t round : 28; /* The steps that the bucket `at` has had. */
    uint32_t stage : 4;
};
/* Begins the next stage unless this one has more steps. Returns false after the last of `stages`. */
bool lap_continues(struct lap *lap, bool has_more, uint32_t stages);

/* An item may have any number of parts, so a step moves only some, beginning with `from`. */
struct lap_step {
    void *owner;
    uint32_t from;
    bool has_more;
};
/* Returns the part before which the step stops, for an item with `count` parts. */
uint32_t lap_parts_end(struct lap_step *step, uint32_t count);
/* Does one step in a table. `move` gets a struct lap_step, and returns the item's new address. */
struct table;
bool lap_table(struct lap *lap, struct table *t, void *(*move)(void *step, void *item),
               void *owner);

#endif
