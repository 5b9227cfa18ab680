/* node/cluster/member/sizes.h: the real sizes of this node's slots, which the shards measure on request. */
#ifndef MOON_NODE_CLUSTER_MEMBER_SIZES_H
#define MOON_NODE_CLUSTER_MEMBER_SIZES_H

#include "node/core/worker.h"

/* Any thread may call these functions. sizes_ask() requests a measurement and returns a ticket.
 * With that ticket, sizes_read() fills in SLOT_COUNT sizes, or returns false while some shard has
 * not measured its slots since the request. */
uint64_t sizes_ask(void);
MUST_CHECK bool sizes_read(uint64_t ticket, uint64_t *bytes_out);
struct db_slot_stats sizes_of(uint16_t slot); /* As it was last measured. */

struct db_slot_stats
sizes_update(struct worker *w); /* Measures its own shard, and returns the sum. */
/* Each worker calls this when cluster_map_version has changed. */
void sizes__measure(struct worker *w);

#endif
