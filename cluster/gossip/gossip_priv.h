/* cluster/gossip/gossip_priv.h: what table.c (the newest vitals of each node) and gossip.c (who is asked) share. */
#ifndef MOON_CLUSTER_GOSSIP_GOSSIP_PRIV_H
#define MOON_CLUSTER_GOSSIP_GOSSIP_PRIV_H

#include "cluster/gossip/gossip.h"
#include "cluster/topology/topology_priv.h"

/* These numbers are on the wire, after those of enum health_message_type. */
enum gossip_message { GOSSIP_PULL = 3, GOSSIP_NEWS = 4, GOSSIP_PROBE = 5 };

#define EXCHANGE_VITALS_MAX 200u /* a message fits one frame */
struct gossip_exchange {
    uint64_t table, cursor;
    bool more;
    const struct node_vitals *vitals;
    uint32_t vitals_count;
};
enum probe_hop { HOP_TO_RELAY = 1, HOP_TO_TARGET, HOP_BACK_TO_RELAY, HOP_BACK_TO_ORIGIN };
struct gossip_probe {
    struct topo_id origin, target;
    uint32_t hop;
};
extern const struct wire_type node_vitals_wire, gossip_exchange_wire, gossip_probe_wire;

/* Records are sorted by node, and also chained in the order of their last change, which the numbers count. */
struct vitals_table {
    struct topology_list records;
    struct vitals_record *newest;
    uint64_t changes;
};

const struct node_vitals *vitals__find(const struct vitals_table *table, struct topo_id node);
/* Keeps a copy if it is newer than what the table has. */
void vitals__merge(struct vitals_table *table, const struct node_vitals *vitals, uint64_t now_ms);
/* Puts the changes after answer->cursor into `room`, which holds EXCHANGE_VITALS_MAX, and completes the answer. */
void vitals__changes(const struct vitals_table *table, struct node_vitals *room,
                     struct gossip_exchange *answer);
/* Drops the records that are older than that and of no node of the topology. NULL: all. */
void vitals__sweep(struct vitals_table *table, const struct topology *t, uint64_t before_ms);

#endif
