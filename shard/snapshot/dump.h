/* shard/snapshot/dump.h: a struct snap_out that writes keys in Redis's RDB format. The file begins
 * with rdb_save_head(), then has the pieces, and ends with rdb_save_end(). */
#ifndef MOON_SNAPSHOT_DUMP_H
#define MOON_SNAPSHOT_DUMP_H

#include "shard/snapshot/format.h"

struct snap_dump {
    struct snap_out out; /* This must be the first member. */
    int64_t now_ms;      /* Idle times are computed as of this time. */
};
void snap_dump_init(struct snap_dump *d, int64_t now_ms);

#endif
