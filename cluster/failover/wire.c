/* cluster/failover/wire.c: the table that maps failover.proto to struct group_heartbeat, and the
 * functions that encode and decode a heartbeat. The control thread calls them. */
#include "cluster/failover/failover_priv.h"

#include "cluster/failover/failover.pb-c.h"
#include "cluster/wire_tables.h"

// clang-format off
WIRE_TABLE(group__, group_heartbeat, heartbeat,
      FIXED(group_heartbeat, group),
      U64(group_heartbeat, history),
      U64(group_heartbeat, epoch),
      U64(group_heartbeat, incarnation),
      U64(group_heartbeat, stamp_ms),
      U32(group_heartbeat, lease_ms),
      U32(group_heartbeat, flags),
      U32(group_heartbeat, claim),
      AT(group_heartbeat, "data_history", position.history, WIRE_U64, 8),
      AT(group_heartbeat, "data_offset", position.offset, WIRE_U64, 8),
      FIXED(group_heartbeat, successor));
// clang-format on

void group_heartbeat_encode(const struct group_heartbeat *heartbeat, struct buf *out)
{
    enum rc rc = wire_encode(&group_heartbeat_wire, heartbeat, out);
    /* On failure nothing was appended. An empty heartbeat names no group and is ignored. */
    (void)rc;
}

bool group_heartbeat_decode(struct bytes body, struct group_heartbeat *out)
{
    struct wire_pool pool;
    const char *why;
    wire_pool_init(&pool);
    enum rc rc = wire_decode(&group_heartbeat_wire, body, &pool, out, &why);
    wire_pool_free(&pool);
    return rc == RC_OK && out->lease_ms <= GROUP_LEASE_MS_MAX && out->claim <= CLAIM_IN_MEMORY;
}
