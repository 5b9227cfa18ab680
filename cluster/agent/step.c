/* cluster/agent/step.c: translates a step of the planner into a sentence, into a change of the
 * view, and into a Raft entry. The functions are pure; the control thread calls them. */
#include "cluster/agent/plan.h"

#include "cluster/topology/topology_priv.h"

static struct agent_address address(const struct agent_node *n)
{
    return n != NULL ? agent_address_of(&n->topo->info) : (struct agent_address){""};
}

void agent_step_describe(const struct agent_step *s, struct buf *out)
{
    struct agent_address node = address(s->node),
                         primary = address(s->group != NULL ? s->group->primary : NULL);
    switch (s->action) {
    case AGENT_WAIT:
        return;
    case AGENT_FORGET:
        buf_addf(out, "forget node %.8s at %s", topo_id_hex(s->node->topo->info.id).text,
                 node.text);
        break;
    case AGENT_ADD_REPLICA:
        buf_addf(out, "make %s a replica of %s", node.text, primary.text);
        break;
    case AGENT_PROMOTE:
    case AGENT_TAKE_OVER:
        buf_addf(out, "let %s take over from %s", node.text, primary.text);
        break;
    case AGENT_RELEASE:
        buf_addf(out, "take %s out of the group of %s", node.text, primary.text);
        break;
    case AGENT_MAKE_SPARE:
        buf_addf(out, "make %s an empty spare", node.text);
        break;
    case AGENT_LEAVE:
        buf_addf(out, "let %s leave the cluster", node.text);
        break;
    case AGENT_SET_MODE:
        buf_addf(out, "give the group of %s mode %s with min-in-sync %u", primary.text,
                 topo_mode_name(s->mode), s->min_isr);
        break;
    case AGENT_ASSIGN_SLOTS:
        buf_addf(out, "give %u slots to %s", s->slots, primary.text);
        break;
    case AGENT_MOVE_SLOTS:
    case AGENT_MOVE_LOAD:
        buf_addf(out, "move %u slots from %s to %s", s->slots, address(s->source->primary).text,
                 primary.text);
        break;
    }
    buf_addf(out, ": %s", s->reason);
}

/* ---- Changing the view as if a step had succeeded. */

static void change_group(struct agent_node *n, struct agent_group *to)
{
    if (n->group != NULL && n->group->primary == n) n->group->primary = NULL;
    n->group = to;
    n->in_sync = to != NULL;
    n->standing = to != NULL ? TOPO_IN_SYNC : TOPO_OUTSIDE;
}

static void leave_in_sync_set(struct agent_node *n)
{
    n->in_sync = false;
    n->standing = TOPO_OUTSIDE;
}

static void assume_spare(struct agent_view *v, struct agent_node *n)
{
    static const struct node_vitals empty = {.flags = VITALS_PERSISTENT};
    struct agent_group *g = v->groups;
    while (g < v->groups + v->groups_count && g->primary != NULL)
        g++;
    if (g == v->groups + v->groups_count) v->groups_count++;
    assert(v->groups_count <= v->groups_room);
    *g = (struct agent_group){.primary = n, .mode = TOPO_ASYNC, .min_isr = 1};
    change_group(n, g);
    if (n->vitals != NULL) n->vitals = &empty;
}

static void assume_move(const struct agent_step *s)
{
    struct agent_group *from = s->source, *to = s->group;
    double bytes = from->bytes_per_slot * s->slots, slots = to->slots + s->slots;
    to->bytes_per_slot = (to->bytes_per_slot * to->slots + bytes) / slots;
    to->load_per_slot = (to->load_per_slot * to->slots + from->load_per_slot * s->slots) / slots;
    to->slots += s->slots;
    to->rests |= s->action == AGENT_MOVE_LOAD;
    from->slots -= s->slots;
    EACH_MEMBER_OF (m, to) {
        m->room_bytes -= (double)m->room_bytes > bytes ? (uint64_t)bytes : m->room_bytes;
    }
}

void agent_step_assume(struct agent_view *v, const struct agent_step *s)
{
    switch (s->action) {
    case AGENT_WAIT:
        break;
    case AGENT_FORGET:
    case AGENT_LEAVE:
        change_group(s->node, NULL);
        /* The planner's rules ignore a node that is neither alive nor gone. */
        s->node->alive = s->node->fit = s->node->gone = false;
        break;
    case AGENT_ADD_REPLICA:
        change_group(s->node, s->group);
        /* A replica of a primary that is down cannot catch up. */
        if (!s->group->primary->alive) leave_in_sync_set(s->node);
        break;
    case AGENT_TAKE_OVER:
        EACH_MEMBER_OF (m, s->group) {
            leave_in_sync_set(m);
        }
        change_group(s->node, s->group);
        s->group->primary = s->node;
        break;
    case AGENT_PROMOTE:
        s->group->primary = s->node;
        break;
    case AGENT_RELEASE:
        change_group(s->node, NULL);
        break;
    case AGENT_MAKE_SPARE:
        assume_spare(v, s->node);
        break;
    case AGENT_SET_MODE:
        s->group->mode = s->mode;
        s->group->min_isr = s->min_isr;
        break;
    case AGENT_ASSIGN_SLOTS:
        s->group->slots += s->slots;
        v->unowned_slots -= s->slots;
        break;
    case AGENT_MOVE_SLOTS:
    case AGENT_MOVE_LOAD:
        assume_move(s);
        break;
    }
    agent_view_count(v);
}

/* ---- Building the Raft entry for a step. */

/* Picks the last `count` slots of `owner`, or the first `count` unowned slots if `owner` is
 * NULL. Returns the number of ranges. */
static uint32_t pick_slots(const struct topology *t, const struct topo_group *owner, uint32_t count,
                           struct topo_range *ranges)
{
    uint32_t skip = owner != NULL ? owner->slots_count - count : 0, used = 0;
    for (uint16_t slot = 0; slot < SLOT_COUNT && count > 0; slot++) {
        if (topology_owner(t, slot) != owner) continue;
        if (skip > 0) {
            skip--;
            continue;
        }
        if (used == 0 || ranges[used - 1].last + 1 != slot) ranges[used++].first = slot;
        ranges[used - 1].last = slot;
        count--;
    }
    assert(count == 0 && used <= TOPOLOGY_RANGES_MAX);
    return used;
}

static void plan_migration(const struct topology *t, const struct agent_step *s, struct topo_id id,
                           struct agent_entry *e)
{
    const struct topo_group *source = topology_group_find(t, s->source->id),
                            *target = topology_group_find(t, s->group->id);
    e->type = TOPO_MIG_PLAN;
    e->body.move =
        (struct topo_mig_plan){.id = id,
                               .ranges = e->ranges,
                               .ranges_count = pick_slots(t, source, s->slots, e->ranges),
                               .source = source->id,
                               .source_epoch = source->epoch,
                               .target = target->id,
                               .target_epoch = target->epoch};
}

/* Returns true if the slots fit into every member of the target. */
static bool fits(const struct agent_group *target, uint64_t bytes)
{
    EACH_MEMBER_OF (m, target) {
        if (!m->gone && bytes > m->room_bytes) return false;
    }
    return true;
}

/* Returns how many bytes a move may carry. Only a move that balances data or load is limited, so
 * that it does not make the target the heavier group. */
static double bytes_allowed(const struct agent_step *s)
{
    double ahead =
        s->source->bytes_per_slot * s->source->slots - s->group->bytes_per_slot * s->group->slots;
    double planned = 2 * s->source->bytes_per_slot * s->slots;
    return s->action != AGENT_MOVE_LOAD ? (double)UINT64_MAX
           : ahead / 2 > planned        ? ahead / 2
                                        : planned;
}

bool agent_step_weighed_entry(const struct agent_view *v, const struct agent_step *s,
                              const uint64_t *slot_bytes, struct topo_id fresh,
                              struct agent_entry *e)
{
    const struct topo_group *source = topology_group_find(v->topology, s->source->id);
    uint64_t bytes = 0;
    uint32_t count = 0, used = 0;
    plan_migration(v->topology, s, fresh, e);
    /* The slots are picked from last to first, so the ranges are filled in from the end of the
     * array. */
    struct topo_range *end = e->ranges + TOPOLOGY_RANGES_MAX;
    for (uint16_t slot = SLOT_COUNT; slot-- > 0 && count < s->slots;) {
        uint64_t more = bytes + slot_bytes[slot];
        if (topology_owner(v->topology, slot) != source || !fits(s->group, more) ||
            (double)more > bytes_allowed(s))
            continue;
        if (used == 0 || (end - used)->first != slot + 1) (end - ++used)->last = slot;
        (end - used)->first = slot;
        bytes = more;
        count++;
    }
    e->body.move.ranges = end - used;
    e->body.move.ranges_count = used;
    /* The data may be concentrated in a few slots that cannot move. Moving only the others would
     * not improve the balance. */
    bool by_load = s->source->load_per_slot * s->source->slots >= AGENT_LOAD_THAT_COUNTS;
    bool of_use = s->action != AGENT_MOVE_LOAD || by_load ||
                  (double)bytes >= s->source->bytes_per_slot * s->slots / 10;
    return count > 0 && of_use;
}

void agent_step_entry(const struct agent_view *v, const struct agent_step *s, struct topo_id fresh,
                      struct agent_entry *e)
{
    const struct topo_node_info *node = s->node != NULL ? &s->node->topo->info : NULL;
    switch (s->action) {
    case AGENT_WAIT:
    case AGENT_FORGET:
    case AGENT_PROMOTE:
    case AGENT_TAKE_OVER:
    case AGENT_LEAVE:
        e->type = 0;
        break;
    case AGENT_ADD_REPLICA:
        e->type = TOPO_REPLICA_ADD;
        e->body.add = (struct topo_replica_add){.group = s->group->id, .node = node->id};
        break;
    case AGENT_RELEASE:
        e->type = TOPO_REPLICA_REMOVE;
        e->body.remove = (struct topo_replica_remove){.group = s->group->id, .node = node->id};
        break;
    case AGENT_MAKE_SPARE:
        e->type = TOPO_GROUP_CREATE;
        e->body.create = (struct topo_group_create){.group = fresh,
                                                    .mode = TOPO_ASYNC,
                                                    .min_isr = 1,
                                                    .primary = {node->id, node->incarnation}};
        break;
    case AGENT_SET_MODE:
        e->type = TOPO_GROUP_MODE;
        e->body.mode =
            (struct topo_group_mode){.group = s->group->id, .mode = s->mode, .min_isr = s->min_isr};
        break;
    case AGENT_ASSIGN_SLOTS:
        e->type = TOPO_SLOT_ASSIGN;
        e->body.assign = (struct topo_slot_assign){
            .ranges = e->ranges,
            .ranges_count = pick_slots(v->topology, NULL, s->slots, e->ranges),
            .group = s->group->id};
        break;
    case AGENT_MOVE_SLOTS:
    case AGENT_MOVE_LOAD:
        plan_migration(v->topology, s, fresh, e);
        break;
    }
}
