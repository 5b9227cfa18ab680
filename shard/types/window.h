/* shard/types/window.h: a pull iterator over a table, used by the iterators of hashes and sets. It
 * buffers one bucket chain at a time, the window, and refills it when it is empty. */
#ifndef MOON_TYPES_WINDOW_H
#define MOON_TYPES_WINDOW_H

#include "shard/base/assert.h"
#include "shard/ds/table.h"

#define WINDOW_ITEMS 16
struct window {
    const struct table *table;
    uint32_t bucket; /* The home bucket to read next. */
    uint32_t skip;   /* How many of that bucket's entries were returned already. */
    uint32_t next, filled;
    void *items[WINDOW_ITEMS];
};

void window_start(struct window *w, const struct table *t);
/* Returns the next item, or NULL at the end. The table must not have changed since the start. */
void *window_next(struct window *w);

#endif
