/* cluster/membership/links.c: in a large cluster, opens links when they are needed and closes
 * them when they are idle. Runs on the control thread.
 *
 * Whatever sends to a node first calls loop_link(). The statuses for the watched nodes and the
 * pulls of gossip do so every second, which keeps those links open.
 *
 * A link is closed by agreement, so that no message is lost with it. One end sends
 * HEALTH_RELEASE and from then on sends nothing. The other end closes the link if it is idle
 * there too, and otherwise answers with its status, which cancels the release. */
#include "cluster/control/loop_priv.h"

#define SWEEP_MS 1000u

/* Decides whether links are opened on demand. A node that knows no voter yet dials all nodes,
 * because it may have a new address, at which the voters cannot find it. */
void links__choose_mode(struct loop *l)
{
    const struct topology *t = loop__topology(l);
    bool on_demand = cluster_is_large(t) && l->quorum.voters_count > 0;
    if (on_demand == l->on_demand) return;
    l->on_demand = on_demand;
    bus_set_on_demand(l->bus, on_demand);
}

bool loop_link(struct loop *l, struct topo_id node)
{
    struct peer *p = peers__find(l, node);
    if (p == NULL || l->bus == NULL) return false;
    p->used_ms = l->now_ms;
    if (l->on_demand) bus_peer_need(l->bus, node);
    return !p->released && peers__is_linked(l, node);
}

bool loop_may_reach(const struct loop *l, struct topo_id node)
{
    if (peers__is_linked(l, node)) return !bus_find(l->bus, node)->is_silent;
    const struct peer *p = peers__find(l, node);
    if (p == NULL || l->bus == NULL || !health__needs_no_link(l, p)) return false;
    const struct node_vitals *vitals = gossip_vitals(l->gossip, node);
    return vitals == NULL || !vitals->suspected;
}

bool loop_misses_link(const struct loop *l, struct topo_id node)
{
    if (bus_find(l->bus, node) != NULL) return bus_find(l->bus, node)->is_silent;
    const struct peer *p = peers__find(l, node);
    return !l->on_demand || (p != NULL && l->now_ms - p->used_ms < BUS_NEED_MS);
}

static bool is_idle(const struct loop *l, const struct peer *p, uint64_t for_ms)
{
    return l->on_demand && l->now_ms - p->used_ms >= for_ms &&
           bus_queued(l->bus, p->id, BUS_META) == 0;
}

void links__on_release(struct loop *l, struct peer *from, const union meta_message *m)
{
    (void)m;
    /* The two ends last used the link at slightly different times, so accept the release after half
     * the idle time. */
    if (from->released || is_idle(l, from, LINK_IDLE_MS / 2)) {
        from->released = true;
        bus_hang_up(l->bus, from->id);
    } else {
        health__send_status(l, from);
    }
}

void links__tick(struct loop *l)
{
    if (!l->on_demand || l->now_ms < l->sweep_at_ms) return;
    l->sweep_at_ms = l->now_ms + SWEEP_MS;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        struct peer *p = l->peers.at[i];
        if (!p->has_link || !p->listed || !(p->released || is_idle(l, p, LINK_IDLE_MS))) continue;
        p->released = true;
        (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_RELEASE, BYTES_LIT(""));
    }
}

/* A node that has no link to the running process cannot tell a restart from a second process
 * with a copied data directory. So while gossip says that the known process is alive, a newer one
 * must wait until the voters have registered it, unless this node's topology is behind. */
bool links__awaits_registration(const struct loop *l, const struct bus_node *node)
{
    const struct topology *t = loop__topology(l);
    const struct peer *p = peers__find(l, node->id);
    if (p == NULL || p->awaited || !loop__is_ours(l, node) || !health__needs_no_link(l, p))
        return false;
    const struct topo_node *listed = topology_node_find(t, node->id);
    const struct node_vitals *known = gossip_vitals(l->gossip, node->id);
    return listed != NULL && known != NULL && !known->suspected &&
           known->incarnation >= listed->info.incarnation &&
           node->incarnation > known->incarnation && node->meta_version <= topology_version(t);
}
