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
      U32(group_heartbeat, rating),
      AT(group_heartbeat, "data_history", position.history, WIRE_U64, 8),
      AT(group_heartbeat, "data_offset", position.offset, WIRE_U64, 8),
      FIXED(group_heartbeat, successor),
      AT(group_heartbeat, "lineage", encoded_lineage, WIRE_BYTES, sizeof(struct bytes)),
      U32(group_heartbeat, bad_links));
// clang-format on

void group_heartbeat_encode(const struct group_heartbeat *heartbeat, struct buf *out)
{
    struct group_heartbeat h = *heartbeat;
    h.encoded_lineage = h.has_lineage ? lineage_bytes(&h.lineage) : BYTES_LIT("");
    enum rc rc = wire_encode(&group_heartbeat_wire, &h, out);
    /* On failure nothing was appended. An empty heartbeat names no group and is ignored. */
    (void)rc;
}

bool group_heartbeat_decode(struct bytes body, struct group_heartbeat *out)
{
    struct wire_pool pool;
    const char *why;
    wire_pool_init(&pool);
    enum rc rc = wire_decode(&group_heartbeat_wire, body, &pool, out, &why);
    out->has_lineage = rc == RC_OK && out->encoded_lineage.len > 0;
    if (out->has_lineage && !lineage_parse(out->encoded_lineage, &out->lineage)) rc = RC_INVALID;
    out->encoded_lineage = bytes_view(NULL, 0);
    wire_pool_free(&pool);
    return rc == RC_OK && out->lease_ms <= GROUP_LEASE_MS_MAX && out->rating <= RATING_IN_MEMORY;
}
