/* What the node needs to know to drop TEMPORARY indexes (node/cluster/catalog/temporary.c). */
#ifndef MOON_SEARCH_TEMPORARY_H
#define MOON_SEARCH_TEMPORARY_H

#include "shard/base/bytes.h"

/* FT.INFO of a TEMPORARY index ends with this field, whose value is the lowest idle time of all
 * shards. */
#define INFO_IDLE_MS "idle_ms"

struct idle_index {
    uint8_t db;
    struct bytes name; /* Valid until the shard runs its next command. */
    uint64_t idle_ms_max;
};
struct shard;
/* Finds an index that has been idle for too long on this shard, after skipping the first `skipped`
 * such indexes. */
bool search_find_idle(struct shard *s, uint32_t skipped, struct idle_index *out);

#endif
