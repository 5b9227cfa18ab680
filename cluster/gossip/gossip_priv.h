/* cluster/gossip/gossip_priv.h: the types shared by table.c, which stores the newest vitals of
 * each node, and gossip.c, which exchanges them. Only the control thread uses them. */
#ifndef MOON_CLUSTER_GOSSIP_GOSSIP_PRIV_H
#define MOON_CLUSTER_GOSSIP_GOSSIP_PRIV_H

#include "cluster/gossip/gossip.h"
#include "cluster/topology/topology_priv.h"

/* The message types of gossip. The numbers are part of the protocol, and continue those of enum
 * health_message_type. */
enum gossip_message { GOSSIP_PULL = 3, GOSSIP_NEWS = 4, GOSSIP_PROBE = 5 };

#define EXCHANGE_VITALS_MAX 200u /* With this limit a message fits in one frame. */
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

/* The records are sorted by node id and also linked in the order of their last change. `changes`
 * counts all changes and so numbers them. */
struct vitals_table {
    struct topology_list records;
    struct vitals_record *newest;
    uint64_t changes;
};

const struct node_vitals *vitals__find(const struct vitals_table *table, struct topo_id node);
/* Stores a copy of the vitals if they are newer than the table's record of that node. */
void vitals__merge(struct vitals_table *table, const struct node_vitals *vitals, uint64_t now_ms);
/* Fills in `answer` with the records that changed after answer->cursor. They are copied to
 * `room`, which has space for EXCHANGE_VITALS_MAX. */
void vitals__changes(const struct vitals_table *table, struct node_vitals *room,
                     struct gossip_exchange *answer);
/* Drops the records that last changed before `before_ms` and whose node is not in the topology.
 * If `t` is NULL, it drops all records. */
void vitals__sweep(struct vitals_table *table, const struct topology *t, uint64_t before_ms);

#endif
