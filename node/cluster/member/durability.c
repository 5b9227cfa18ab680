/* node/cluster/member/durability.c: checks the durability mode of a slot move, on the control thread.
 * The mode belongs to a group, but clients rely on it for their keys. So a group without slots
 * takes on the mode of the first slots that it gets, and a group that already serves slots in a
 * weaker mode is refused. */
#include "node/cluster/member/durability.h"

struct move {
    /* `from` is NULL for unowned slots; `to` is NULL if the change gives slots to no group. */
    const struct topo_group *from, *to;
};

static struct move move_of(const struct topology *t, const struct cluster_change *c)
{
    if (c->type == TOPO_MIG_PLAN)
        return (struct move){topology_group_find(t, c->plan.source),
                             topology_group_find(t, c->plan.target)};
    if (c->type == TOPO_SLOT_ASSIGN)
        return (struct move){topology_group_find(t, c->assign.expect_owner),
                             topology_group_find(t, c->assign.group)};
    if (c->type != TOPO_SLOT_MARK || c->mark.mark == TOPO_STABLE) return (struct move){NULL, NULL};
    struct topo_id to = c->mark.mark == TOPO_IMPORTING ? c->mark.group : c->mark.peer;
    return (struct move){topology_owner(t, c->mark.slot), topology_group_find(t, to)};
}

/* Returns the weakest durability mode of any group that has slots. A group that takes unowned slots
 * needs at least that mode. */
static uint8_t weakest_mode(const struct topology *t)
{
    uint8_t mode = 0;
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        if (g->slots_count > 0 && (mode == 0 || g->mode < mode)) mode = g->mode;
    }
    return mode != 0 ? mode : TOPO_ASYNC;
}

static struct topo_group_mode needed_mode(const struct topology *t, const struct cluster_change *c,
                                          struct move m)
{
    uint8_t mode = m.from != NULL ? m.from->mode : weakest_mode(t);
    /* TOPO_SLOT_ASSIGN does not carry over the source's min_isr. It either ends a move that was
     * checked when it began, or rescues the slots of a group that is down. */
    uint32_t least = m.from != NULL && c->type != TOPO_SLOT_ASSIGN ? m.from->min_isr : 1;
    return (struct topo_group_mode){.group = m.to->id,
                                    .mode = mode > m.to->mode ? mode : m.to->mode,
                                    .min_isr = least > m.to->min_isr ? least : m.to->min_isr};
}

enum durability_verdict durability_check(const struct topology *t,
                                         const struct cluster_change *change, struct topo_id me,
                                         bool has_log, struct topo_group_mode *raise_out,
                                         struct buf *why)
{
    struct move m = move_of(t, change);
    if (m.to == NULL || m.to == m.from) return DURABILITY_KEPT;
    struct topo_group_mode need = *raise_out = needed_mode(t, change, m);
    bool is_target = topo_id_equal(m.to->primary, me), needs_log = need.mode == TOPO_SYNC_FSYNC;
    if (needs_log && is_target && !has_log) {
        buf_addf(why, DURABILITY_NEEDS_LOG);
        return DURABILITY_REFUSED;
    }
    if (need.mode == m.to->mode && need.min_isr == m.to->min_isr) return DURABILITY_KEPT;
    /* Only the target knows whether it has a WAL. For a managed migration it checks that itself
     * when the migration reaches it. */
    bool may_lack_log = needs_log && !is_target && change->type != TOPO_MIG_PLAN;
    bool lacks_members = topo_group_isr(m.to) < need.min_isr;
    if (m.to->slots_count == 0 && !may_lack_log && !lacks_members) return DURABILITY_RAISE;
    buf_addf(why,
             "The slots would lose durability on node %s: %ssend it CLUSTER GROUP MODE %s "
             "MIN-IN-SYNC %u first, or lower "
             "the mode of their present group",
             topo_id_hex(m.to->primary).text, lacks_members ? "give it replicas and " : "",
             topo_mode_name(need.mode), need.min_isr);
    return DURABILITY_REFUSED;
}
