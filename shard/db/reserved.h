/* shard/db/reserved.h: the keys in which a primary stores its parts of transactions over several
 * groups (node/cluster/across). The WAL, checkpoints and a group's replicas carry them like any key. Nothing
 * that leaves the group may show them. */
#ifndef MOON_DB_RESERVED_H
#define MOON_DB_RESERVED_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/limits.h"
#include "shard/base/slot.h"

#define RESERVED_DB (DATABASES_MAX - 1)

/* The name is tested too, because with `databases 256` clients use that database. */
static inline bool key_is_reserved(uint8_t db, struct bytes name)
{
    return unlikely(db == RESERVED_DB) && name.len >= sizeof RESERVED_PREFIX &&
           memcmp(name.data, RESERVED_PREFIX, sizeof RESERVED_PREFIX - 1) == 0;
}

/* A parcel holds keys that a change of the tag rules brings to this group (node/cluster/placement). */
#define PARCEL_PREFIX RESERVED_PREFIX "of rules "
static inline bool key_is_parcel(uint8_t db, struct bytes name)
{
    return key_is_reserved(db, name) && name.len >= sizeof PARCEL_PREFIX &&
           memcmp(name.data, PARCEL_PREFIX, sizeof PARCEL_PREFIX - 1) == 0;
}

/* A standby stores its place in its source's changes in such keys (cli/copy/place.h). They are the only
 * reserved keys that move with their slots. */
#define PLACE_PREFIX RESERVED_PREFIX "place "
#define PLACES_OF_ONE_NODE 2u
static inline bool key_is_place(uint8_t db, struct bytes name)
{
    return key_is_reserved(db, name) && name.len >= sizeof PLACE_PREFIX &&
           memcmp(name.data, PLACE_PREFIX, sizeof PLACE_PREFIX - 1) == 0;
}

#endif
