/* cluster/topology/route.c: checks a request's slots against the slot map, and writes the MOVED,
 * ASK, CROSSSLOT and CLUSTERDOWN errors. Runs on the workers. */
#include "cluster/topology/route.h"

#include "shard/base/assert.h"

static bool is_up(const struct slotmap *m, const struct route_rules *rules)
{
    return !m->unconfirmed && (!rules->full_coverage || m->slots_up == SLOT_COUNT);
}

enum route route_slots(const struct slotmap *m, uint16_t me, const struct route_rules *rules,
                       const uint16_t *slots, uint32_t count, bool writes)
{
    uint16_t group = m->group_of[slots[0]];
    if (group == SLOTMAP_NONE) return ROUTE_UNSERVED;
    for (uint32_t i = 1; i < count; i++)
        if (slots[i] != slots[0] && (m->group_of[slots[i]] != group || !rules->cross_slot))
            return ROUTE_CROSSSLOT;
    if (unlikely(!is_up(m, rules))) {
        if (!rules->reads_when_down) return ROUTE_DOWN;
        if (writes) return ROUTE_DOWN_WRITE;
    }
    return group == m->nodes[me].group ? ROUTE_HERE : ROUTE_MOVED;
}

void route_reply(enum route route, const struct slotmap *m, uint16_t slot,
                 struct cluster_client client, struct reply *r)
{
    uint16_t group = m->group_of[slot];
    switch (route) {
    case ROUTE_HERE:
        assert(false && "no error");
        return;
    case ROUTE_UNSERVED:
        reply_error(r, "CLUSTERDOWN Hash slot not served");
        return;
    case ROUTE_CROSSSLOT:
        reply_error(r, "CROSSSLOT Keys in request don't hash to the same slot");
        return;
    case ROUTE_DOWN:
        reply_error(r, m->level < LEVEL_0_3 ? ROUTE_TOO_OLD : "CLUSTERDOWN The cluster is down");
        return;
    case ROUTE_DOWN_WRITE:
        reply_error(r, "CLUSTERDOWN The cluster is down and only accepts read commands");
        return;
    case ROUTE_ASK:
        for (uint32_t i = 0; i < m->marks_count; i++)
            if (m->marks[i].slot == slot) group = slotmap_group_find(m, m->marks[i].migrating_to);
        break;
    case ROUTE_MOVED:
        break;
    }
    const struct topo_node_info *to = &m->nodes[m->groups[group].primary].info;
    struct bytes host = cluster_host_for(client, to);
    reply_errorf(r, "%s %u %.*s:%u", route == ROUTE_ASK ? "ASK" : "MOVED", slot, (int)host.len,
                 host.len > 0 ? (const char *)host.data : "", cluster_port_for(client, to));
}
