/* cluster/failover/wire.c: the table that maps failover.proto to struct group_beat, and the
 * functions that encode and decode a heartbeat. The control thread calls them. */
#include "cluster/failover/failover_priv.h"

#include "cluster/failover/failover.pb-c.h"
#include "cluster/wire_tables.h"

// clang-format off
WIRE_TABLE(group__, group_beat, beat,
      FIXED(group_beat, group),
      U64(group_beat, history),
      U64(group_beat, epoch),
      U64(group_beat, incarnation),
      U64(group_beat, stamp_ms),
      U32(group_beat, lease_ms),
      U32(group_beat, flags),
      U32(group_beat, claim),
      AT(group_beat, "data_history", position.history, WIRE_U64, 8),
      AT(group_beat, "data_offset", position.offset, WIRE_U64, 8),
      FIXED(group_beat, successor));
// clang-format on

void group_beat_encode(const struct group_beat *beat, struct buf *out)
{
    enum rc rc = wire_encode(&group_beat_wire, beat, out);
    /* On failure nothing was appended. An empty heartbeat names no group and is ignored. */
    (void)rc;
}

bool group_beat_decode(struct bytes body, struct group_beat *out)
{
    struct wire_pool pool;
    const char *why;
    wire_pool_init(&pool);
    enum rc rc = wire_decode(&group_beat_wire, body, &pool, out, &why);
    wire_pool_free(&pool);
    return rc == RC_OK && out->lease_ms <= GROUP_LEASE_MS_MAX && out->claim <= CLAIM_IN_MEMORY;
}
