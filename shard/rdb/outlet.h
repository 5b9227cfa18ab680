/* shard/rdb/outlet.h: lets a long element leave the output buffer in parts while it is saved, so that
 * it is never in memory twice. Such an element is not compressed. Each thread has its own outlet. */
#ifndef MOON_RDB_OUTLET_H
#define MOON_RDB_OUTLET_H

#include "shard/base/buf.h"

extern _Thread_local struct rdb_outlet {
    const struct buf *out;   /* NULL if all output stays in its buffer. */
    void (*take)(void *ctx); /* Empties `out`. */
    void *ctx;
} rdb_outlet;

#endif
