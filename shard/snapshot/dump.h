/* shard/snapshot/dump.h: keys as Redis's RDB files hold them, for a struct snap_out. rdb_save_head() stands before all pieces,
 * rdb_save_end() behind them. */
#ifndef MOON_SNAPSHOT_DUMP_H
#define MOON_SNAPSHOT_DUMP_H

#include "shard/snapshot/format.h"

struct snap_dump {
    struct snap_out out; /* first */
    int64_t now_ms;      /* since when a key is idle is told as of then */
};
void snap_dump_init(struct snap_dump *d, int64_t now_ms);

#endif
