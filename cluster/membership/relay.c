/* cluster/membership/relay.c: passes proposals and their results through a third node, for a node
 * whose link to the Raft leader is not steady. Published messages take the same way around a cut
 * link. Runs on the control thread.
 *
 * One hop is enough for every node that reaches a majority of the voters, because the leader does
 * too, and two majorities share a voter. */
#include "cluster/control/loop_priv.h"

/* A node passes committed entries on for this long after it has relayed a proposal. */
#define PUSH_MS 5000u

void relay__send_via(struct loop *l, struct topo_id via, struct topo_id to, uint8_t type,
                     struct bytes body)
{
    struct meta_relayed m = {.origin = ctl_me(l->ctl), .target = to, .type = type, .body = body};
    loop__send(l, via, META_RELAYED, &meta_relayed_wire, &m);
}

bool relay__send(struct loop *l, const struct peer *to, uint8_t type, struct bytes body)
{
    bool to_leader = type == META_PROPOSE && topo_id_equal(to->id, l->quorum.leader);
    struct topo_id via = to_leader ? l->quorum.via : to->via;
    if ((!to_leader && type != META_RESULT) || topo_id_is_none(via) || !loop_link(l, via))
        return false;
    relay__send_via(l, via, to->id, type, body);
    return true;
}

static void pass_on(struct loop *l, struct peer *origin, const struct meta_relayed *m)
{
    if (m->type == META_PROPOSE)
        l->relays_until_ms = origin->relayed_until_ms = l->now_ms + PUSH_MS;
    if (loop_link(l, m->target)) loop__send(l, m->target, META_RELAYED, &meta_relayed_wire, m);
}

void relay__on_relayed(struct loop *l, struct peer *from, const union meta_message *message)
{
    const struct meta_relayed *m = &message->relayed;
    struct peer *origin = peers__find(l, m->origin);
    if (!from->listed || origin == NULL || !origin->listed ||
        (m->type != META_PROPOSE && m->type != META_RESULT && m->type != META_BROADCAST))
        return;
    if (!loop__is_me(l, m->target)) {
        if (origin == from) pass_on(l, origin, m);
        return;
    }
    if (m->type == META_PROPOSE) origin->via = from->id;
    (void)loop__deliver(l, origin, &(struct bus_node){.id = origin->id}, BUS_META, m->type,
                        m->body);
}
