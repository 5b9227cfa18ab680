/* engines/graph/value/zone.h: named time zones, from the system's tzdata. Any thread may call. */
#ifndef MOON_GRAPH_ZONE_H
#define MOON_GRAPH_ZONE_H

#include "shard/base/bytes.h"

#define ZONE_NAME_MAX 48

/* Finds a zone such as "Europe/Stockholm", or returns NULL. The first use reads a small file, and
 * the zone then stays until the process ends. */
const struct zone *zone_find(struct bytes name);
/* Returns the seconds east of UTC. */
int32_t zone_offset(const struct zone *z, int64_t unix_seconds);

#endif
