/* shard/db/upkeep.h: what eviction and compaction need of the keyspace beside db.h. */
#ifndef MOON_DB_UPKEEP_H
#define MOON_DB_UPKEEP_H

#include "shard/db/db.h"

/* As db_sample(), from one slot. */
void db_sample_slot(const struct keyspace *ks, uint8_t db, uint16_t slot, bool expiring,
                    uint32_t want, struct rng *rng, db_sampled *each, void *ctx);

#endif
