/* node/cluster/placement/crowding.h: what placement costs this node. Each worker measures its slots once a
 * second, and whenever its data has grown much. Any thread may ask. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_CROWDING_H
#define MOON_NODE_CLUSTER_PLACEMENT_CROWDING_H

#include "node/core/worker.h"
#include "shard/base/kinship.h"

/* Says whether to measure. Returns true if all shards have been measured since that began. */
bool crowding_watch(bool on);
/* Adds what a slot has more than the average one. */
void crowding_add_slot(struct db_slot_stats *sum, uint16_t slot);
/* Returns what the agent may put on this node for one set of keys. */
struct db_slot_stats crowding_limit(void);
static inline bool crowding_exceeds(struct db_slot_stats s, struct db_slot_stats limit)
{
    return s.keys > limit.keys || s.bytes > limit.bytes;
}

struct crowd {             /* The fullest slot that a tag rule has filled with many keys. */
    struct rule_text rule; /* Empty if there is none. */
    struct db_slot_stats size;
    bool unbalances; /* It takes much of the node's memory, or has most of its keys. */
};
struct crowd crowding_worst(void);

#endif
