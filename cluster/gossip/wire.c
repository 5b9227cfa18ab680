/* cluster/gossip/wire.c: the tables that map the messages of gossip.proto to the structs of
 * gossip.h and gossip_priv.h. They are constant, so any thread may use them. */
#include "cluster/gossip/gossip_priv.h"

#include "cluster/gossip/gossip.pb-c.h"
#include "cluster/wire_tables.h"

// clang-format off
WIRE_TABLE(gossip__, node_vitals, vitals,
      FIXED(node_vitals, node),
      U64(node_vitals, incarnation),
      U64(node_vitals, counter),
      BOOL(node_vitals, suspected),
      BYTES(node_vitals, machine),
      U32(node_vitals, flags),
      U32(node_vitals, cpu_percent),
      U32(node_vitals, ops_per_s),
      U32(node_vitals, blocked_percent),
      U32(node_vitals, delay_ms),
      U32(node_vitals, slots),
      U64(node_vitals, keys),
      U64(node_vitals, data_bytes),
      U64(node_vitals, memory_bytes),
      U64(node_vitals, memory_max_bytes),
      U64(node_vitals, disk_free_bytes),
      U64(node_vitals, offset),
      U32(node_vitals, p99_us),
      U32(node_vitals, errors_per_min),
      U32(node_vitals, waiting_ms),
      U32(node_vitals, bad_links),
      U32(node_vitals, worst_link_ms),
      FIXED(node_vitals, worst_link));
WIRE_TABLE(gossip__, gossip_exchange, exchange,
      U64(gossip_exchange, table),
      U64(gossip_exchange, cursor),
      BOOL(gossip_exchange, more),
      MANY(gossip_exchange, vitals, node_vitals, EXCHANGE_VITALS_MAX));
WIRE_TABLE(gossip__, gossip_probe, probe, FIXED(gossip_probe, origin), FIXED(gossip_probe, target), U32(gossip_probe, hop));
// clang-format on
