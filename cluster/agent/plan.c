/* cluster/agent/plan.c: the planner's rules for nodes, most urgent first; plan_slots.c has those
 * for slots. They are pure, and the control thread runs them.
 *
 * One principle covers the rules: a copy of the data is added before another is taken away. The
 * only exception is swapping replicas between two groups when there is no spare node. */
#include "cluster/agent/plan.h"

#include "shard/base/assert.h"

#define NOTHING ((struct agent_step){.action = AGENT_WAIT})

static struct agent_step node_step(enum agent_action action, struct agent_node *n,
                                   struct agent_group *g, const char *reason)
{
    return (struct agent_step){.action = action, .node = n, .group = g, .reason = reason};
}

/* Returns true if the shape comes only from cluster-initial-replicas. The agent then just
 * replaces lost nodes, and leaves alone whatever the operator has added by hand. */
static bool only_repairs(const struct agent_view *v)
{
    return v->has_shape && v->shape.primaries == 0;
}

static bool is_primary(const struct agent_node *n)
{
    return n->group != NULL && n->group->primary == n;
}

static bool is_idle(const struct agent_group *g)
{
    return g == NULL || (g->slots == 0 && !g->wanted && !g->moving);
}

static bool is_alone_and_idle(const struct agent_node *n)
{
    return is_idle(n->group) && (n->group == NULL || n->group->members == 1);
}

/* Returns true if the topology would allow this node to leave its group as a replica. */
static bool may_leave(const struct agent_node *n)
{
    assert(n->group != NULL);
    if (is_primary(n) || n->standing == TOPO_ELIGIBLE || n->kept_for_consumer) return false;
    return n->standing == TOPO_OUTSIDE || n->group->isr > n->group->min_isr;
}

static bool can_hold(const struct agent_node *n, const struct agent_group *g)
{
    if (!n->fit || !agent_stays(n) || (n->kept_for != NULL && n->kept_for != g) ||
        n->kept_for_consumer)
        return false;
    if (g->mode == TOPO_SYNC_FSYNC && (n->vitals->flags & VITALS_PERSISTENT) == 0) return false;
    return n->vitals->memory_max_bytes == 0 ||
           g->bytes_per_slot * g->slots <= (double)n->vitals->memory_max_bytes;
}

/* Returns the penalty for the zones and machines that `n` shares with the members that stay in `g`,
 * not counting `n` itself and `without`. */
static int64_t overlap(const struct agent_node *n, const struct agent_group *g,
                       const struct agent_node *without)
{
    int64_t sum = 0;
    EACH_MEMBER_OF (m, g) {
        if (m != n && m != without && agent_stays(m)) sum += place_overlap(n->place, m->place);
    }
    return sum;
}

/* Returns true if the shape wants the group and all members that stay in it are in sync, so that
 * any replica can be removed without losing data. */
static bool is_calm(const struct agent_group *g)
{
    return g->wanted && g->primary->fit && g->synced == g->staying;
}

/* ---- Rules for nodes that are gone for good. */

static bool may_forget(const struct agent_view *v, const struct agent_node *n)
{
    const struct agent_group *g = n->group;
    if (is_alone_and_idle(n)) return n->successor != NULL || !only_repairs(v);
    if (!may_leave(n)) return false;
    if (!g->wanted) return g->slots == 0 && (n->successor != NULL || !only_repairs(v));
    /* A node that is merely silent may come back with its copy, so it is forgotten only once its
     * replacement is in sync. */
    return (n->successor != NULL ? g->staying : g->synced) >= agent_copies(v);
}

static struct agent_step forget_the_gone(const struct agent_view *v)
{
    EACH_NODE (n, v) {
        if (n->gone && !n->alive && may_forget(v, n))
            return node_step(AGENT_FORGET, n, n->group,
                             n->successor != NULL ? "it came back empty, under a new id"
                                                  : "it is down and not needed");
    }
    return NOTHING;
}

/* ---- Rules for groups that lack replicas. */

static bool succeeds_member(const struct agent_node *n, const struct agent_group *g)
{
    EACH_MEMBER_OF (m, g) {
        if (m->successor == n) return true;
    }
    return false;
}

static bool is_surplus(const struct agent_view *v, const struct agent_node *n)
{
    const struct agent_group *g = n->group;
    return g != NULL && !only_repairs(v) && g->staying > agent_copies(v) && is_calm(g) &&
           may_leave(n);
}

/* Returns the spare node or surplus replica that best spreads the copies of `g` over zones and
 * machines, or NULL. Among equals it prefers a member's successor: a new node at that member's
 * address. */
static struct agent_node *best_newcomer(const struct agent_view *v, const struct agent_group *g)
{
    struct agent_node *best = NULL;
    int64_t lowest = INT64_MAX;
    EACH_NODE (n, v) {
        bool surplus = is_surplus(v, n);
        if (n->group == g || !(surplus || is_alone_and_idle(n)) || !can_hold(n, g)) continue;
        int64_t cost = 2 * (overlap(n, g, NULL) - (surplus ? overlap(n, n->group, NULL) : 0)) -
                       succeeds_member(n, g);
        if (cost >= lowest) continue;
        best = n;
        lowest = cost;
    }
    return best;
}

static bool has_free_node(const struct agent_view *v)
{
    EACH_NODE (n, v) {
        if (n->fit && agent_stays(n) && (is_alone_and_idle(n) || is_surplus(v, n))) return true;
    }
    return false;
}

/* Ranks a group for getting a replica; lower goes first. Groups with slots come first, and among
 * them those with the fewest copies. */
static uint32_t patience(const struct agent_group *g)
{
    return (g->slots == 0 ? 2 * TOPOLOGY_MEMBERS_MAX : 0) + g->members - g->lost;
}

/* Returns true if the group needs another replica. Even a group that is being drained needs
 * enough copies to accept writes and to give its slots away. */
static bool lacks_replica(const struct agent_view *v, const struct agent_group *g)
{
    return g->wanted ? g->staying < agent_copies(v)
                     : g->slots > 0 && g->members - g->lost < g->min_isr;
}

static struct agent_step fill_groups(const struct agent_view *v)
{
    struct agent_step step = NOTHING;
    if (!has_free_node(v)) return step;
    EACH_GROUP (g, v) {
        if (!lacks_replica(v, g) || !g->primary->alive || g->members >= TOPOLOGY_MEMBERS_MAX)
            continue;
        if ((only_repairs(v) && g->lost == 0) ||
            (step.group != NULL && patience(g) >= patience(step.group)))
            continue;
        struct agent_node *n = best_newcomer(v, g);
        if (n != NULL)
            step = node_step(AGENT_ADD_REPLICA, n, g,
                             g->slots > 0 ? "the group lacks a replica" : "the cluster grows");
    }
    return step;
}

/* ---- Rules for groups whose only complete copy was on a disk that is lost. */

static bool had_no_keys(const struct agent_node *n)
{
    return n->vitals != NULL && n->vitals->keys == 0 && (n->vitals->flags & VITALS_LOADING) == 0;
}

/* A member that has a successor, a new node at its address, has lost its process and its data
 * directory for good. A member that is merely down may come back with the data. */
bool agent_may_revive(const struct agent_group *g)
{
    if (g->primary->successor == NULL) return false;
    EACH_MEMBER_OF (m, g) {
        if (m->standing != TOPO_OUTSIDE && m->successor == NULL) return false;
    }
    return g->mode == TOPO_ASYNC || had_no_keys(g->primary);
}

/* Returns true if a replica that is out of sync may still hold most of the keys, but is down or has
 * not reported yet. */
static bool awaits_replica(const struct agent_group *g)
{
    EACH_MEMBER_OF (m, g) {
        if (!m->gone && !m->witness && (!m->alive || m->vitals == NULL)) return true;
    }
    return false;
}

/* Gives a new primary to groups whose primary lost its disk. If that primary had keys, the takeover
 * waits for the replace-after time, so that an operator can bring the disk back. */
static struct agent_step revive_groups(const struct agent_view *v)
{
    EACH_GROUP (g, v) {
        if (g->slots == 0 || !agent_may_revive(g)) continue;
        if (!had_no_keys(g->primary) && awaits_replica(g)) continue;
        const char *reason = had_no_keys(g->primary)
                                 ? "its primary lost its disk before it had any keys"
                                 : "its primary lost its disk, with writes that no replica has";
        struct agent_node *n = agent_fullest_replica(g);
        if (n != NULL && agent_is_stranded(g) && (had_no_keys(g->primary) || g->primary->overdue))
            return node_step(AGENT_TAKE_OVER, n, g, reason);
        n = n == NULL && g->members < TOPOLOGY_MEMBERS_MAX ? best_newcomer(v, g) : NULL;
        if (n != NULL) return node_step(AGENT_ADD_REPLICA, n, g, reason);
    }
    return NOTHING;
}

/* ---- Rules for nodes that are leaving or surplus. */

static bool may_inherit(const struct agent_node *n)
{
    return !is_primary(n) && agent_stays(n) && n->fit && n->in_sync &&
           (n->topo->info.flags & TOPO_NODE_NOFAILOVER) == 0;
}

static struct agent_node *heir_of(const struct agent_group *g)
{
    EACH_MEMBER_OF (m, g) {
        if (may_inherit(m)) return m;
    }
    return NULL;
}

static struct agent_step relieve(const struct agent_view *v, struct agent_node *n)
{
    struct agent_group *g = n->group;
    if (is_alone_and_idle(n))
        return n->leaving && !n->kept_for_consumer
                   ? node_step(AGENT_LEAVE, n, g, "it has no role any more")
                   : NOTHING;
    if (!g->wanted || g->moving) return NOTHING;
    if (is_primary(n) && heir_of(g) != NULL)
        return node_step(AGENT_PROMOTE, heir_of(g), g, "its primary is leaving");
    if (may_leave(n) && g->synced >= agent_copies(v))
        return node_step(AGENT_RELEASE, n, g, "it is leaving");
    return NOTHING;
}

static struct agent_step relieve_the_leaving(const struct agent_view *v)
{
    EACH_NODE (n, v) {
        struct agent_step step = n->alive && (n->leaving || n->witness) ? relieve(v, n) : NOTHING;
        if (step.action != AGENT_WAIT) return step;
    }
    return NOTHING;
}

static struct agent_node *worst_replica(const struct agent_group *g)
{
    struct agent_node *worst = NULL;
    EACH_MEMBER_OF (m, g) {
        if (agent_stays(m) && may_leave(m) &&
            (worst == NULL || overlap(m, g, NULL) > overlap(worst, g, NULL)))
            worst = m;
    }
    return worst;
}

static struct agent_step trim_group(const struct agent_view *v, struct agent_group *g)
{
    if (is_idle(g) && v->shape.primaries != 0) {
        EACH_MEMBER_OF (m, g) {
            if (m->alive && may_leave(m))
                return node_step(AGENT_RELEASE, m, g, "the group has no slots");
        }
    }
    if (!g->wanted || g->staying <= agent_copies(v)) return NOTHING;
    EACH_MEMBER_OF (m, g) {
        if (m->topo->down && may_leave(m) && g->synced >= agent_copies(v))
            return node_step(AGENT_RELEASE, m, g, "the group has enough replicas without it");
    }
    struct agent_node *worst = is_calm(g) ? worst_replica(g) : NULL;
    return worst != NULL
               ? node_step(AGENT_RELEASE, worst, g, "the group has enough replicas without it")
               : NOTHING;
}

static struct agent_step trim_groups(const struct agent_view *v)
{
    EACH_NODE (n, v) {
        if (n->group == NULL && n->alive)
            return node_step(AGENT_MAKE_SPARE, n, NULL, "it has no group");
    }
    EACH_GROUP (g, v) {
        struct agent_step step = g->primary != NULL ? trim_group(v, g) : NOTHING;
        if (step.action != AGENT_WAIT) return step;
    }
    return NOTHING;
}

/* ---- Rules for the durability modes of groups. */

struct agent_step agent_wanted_mode(const struct agent_view *v, struct agent_group *g)
{
    struct agent_step step = {.action = AGENT_SET_MODE,
                              .group = g,
                              .mode = g->mode,
                              .min_isr = g->min_isr,
                              .reason = "the shape asks for it"};
    if (is_idle(g)) {
        if (g->members > 1 && v->shape.primaries != 0) step.min_isr = 1;
        step.reason = "the group has no slots, and is to release its replicas";
    } else if (v->shape.mode != 0) {
        step.mode = v->shape.mode;
        /* A group that is being drained may have its min-in-sync lowered, but is not made to
         * require more in-sync copies. */
        if (g->wanted || v->shape.min_in_sync < g->min_isr) step.min_isr = v->shape.min_in_sync;
    } else if (g->slots == 0 && g->wanted) {
        EACH_GROUP (other, v) {
            if (other->slots > 0 && other->mode > step.mode) step.mode = other->mode;
            if (other->slots > 0 && other->min_isr > step.min_isr) step.min_isr = other->min_isr;
        }
        step.reason = "the slots that it will get have this mode";
    }
    return step.mode != g->mode || step.min_isr != g->min_isr ? step : NOTHING;
}

bool agent_mode_is_possible(const struct agent_step *step)
{
    EACH_MEMBER_OF (m, step->group) {
        bool persistent = m->vitals != NULL && (m->vitals->flags & VITALS_PERSISTENT) != 0;
        if (step->mode == TOPO_SYNC_FSYNC && step->group->mode != TOPO_SYNC_FSYNC && !m->gone &&
            !persistent)
            return false;
    }
    return step->group->isr >= step->min_isr;
}

static struct agent_step set_modes(const struct agent_view *v)
{
    EACH_GROUP (g, v) {
        struct agent_step step =
            g->primary != NULL && g->primary->alive ? agent_wanted_mode(v, g) : NOTHING;
        if (step.action != AGENT_WAIT && agent_mode_is_possible(&step)) return step;
    }
    return NOTHING;
}

/* ---- Rules for copies that share a zone or machine. Each step here begins a swap of replicas that
 * spreads them better, and the rules above complete it. */

static bool is_settled(const struct agent_view *v, const struct agent_group *g)
{
    return is_calm(g) && !g->moving && g->members == agent_copies(v) && g->staying == g->members;
}

/* Returns how much the penalty for shared zones and machines falls in the group of `out`, if `in`
 * replaces `out`. */
static int64_t gain(const struct agent_node *out, const struct agent_node *in)
{
    return overlap(out, out->group, NULL) - overlap(in, out->group, out);
}

static struct agent_step improve_place(const struct agent_view *v, struct agent_node *replica,
                                       bool with_spare)
{
    static const char reason[] = "copies of a group share a zone or a machine";
    struct agent_group *g = replica->group;
    EACH_NODE (n, v) {
        if (n->group == g || !can_hold(n, g)) continue;
        if (with_spare) {
            if (is_alone_and_idle(n) && gain(replica, n) > 0)
                return node_step(AGENT_ADD_REPLICA, n, g, reason);
        } else if (n->group != NULL && is_settled(v, n->group) && may_leave(replica) &&
                   !is_primary(n) && can_hold(replica, n->group) &&
                   gain(replica, n) + gain(n, replica) > 0) {
            return node_step(AGENT_ADD_REPLICA, replica, n->group, reason);
        }
    }
    return NOTHING;
}

/* Returns true if there is a spare node. Replicas are then not swapped between groups, because
 * the spare would fill the gap instead of the intended replica. */
static bool has_spare(const struct agent_view *v)
{
    EACH_NODE (n, v) {
        if (n->fit && agent_stays(n) && is_alone_and_idle(n)) return true;
    }
    return false;
}

static struct agent_step spread_groups(const struct agent_view *v)
{
    if ((!v->several_zones && !v->several_machines) || agent_copies(v) >= TOPOLOGY_MEMBERS_MAX)
        return NOTHING;
    EACH_GROUP (g, v) {
        if (g->wanted && !is_settled(v, g)) return NOTHING;
    }
    bool with_spare = has_spare(v);
    EACH_NODE (n, v) {
        if (n->group == NULL || !n->group->wanted || is_primary(n) ||
            overlap(n, n->group, NULL) == 0)
            continue;
        struct agent_step step = improve_place(v, n, with_spare);
        if (step.action != AGENT_WAIT) return step;
    }
    return NOTHING;
}

/* ---- The rule that spreads the primaries over the zones. */

#define ZONES_MAX 32u /* Primaries in further zones are left where they are. */

struct zones {
    uint32_t count, id[ZONES_MAX], primaries[ZONES_MAX];
    /* A replica in the second zone whose primary is in the first, or NULL. */
    struct agent_node *heir[ZONES_MAX][ZONES_MAX];
};

/* Returns ZONES_MAX for a node without a zone. */
static uint32_t zone_index(struct zones *z, const struct agent_node *n)
{
    uint32_t i = 0;
    if (n->place.zone == 0) return ZONES_MAX;
    while (i < z->count && z->id[i] != n->place.zone)
        i++;
    if (i == z->count && i < ZONES_MAX) z->id[z->count++] = n->place.zone;
    return i;
}

static bool is_well_placed(const struct agent_node *n)
{
    return !agent_says(n, VITALS_UNFIT) && n->vitals->bad_links == 0 &&
           n->vitals->blocked_percent < VITALS_SLOW_PERCENT;
}

/* Searches for a chain of handovers that leads from zone `from` to one with at least two primaries
 * fewer. Returns the last heir of the shortest chain. Each handover leaves a shorter chain. */
static struct agent_node *last_heir(const struct zones *z, uint32_t from)
{
    uint32_t queue[ZONES_MAX] = {from}, queued = 1;
    bool seen[ZONES_MAX] = {0};
    seen[from] = true;
    for (uint32_t at = 0; at < queued; at++) {
        for (uint32_t to = 0; to < z->count; to++) {
            if (seen[to] || z->heir[queue[at]][to] == NULL) continue;
            if (z->primaries[to] + 2 <= z->primaries[from]) return z->heir[queue[at]][to];
            seen[to] = true;
            if (z->primaries[to] + 1 == z->primaries[from]) queue[queued++] = to;
        }
    }
    return NULL;
}

static struct agent_step spread_primaries(const struct agent_view *v)
{
    if (!v->several_zones || v->roles_are_new) return NOTHING;
    struct zones z = {0};
    EACH_GROUP (g, v) {
        if (g->moving || (g->wanted && !is_calm(g))) return NOTHING;
        uint32_t from = g->slots > 0 ? zone_index(&z, g->primary) : ZONES_MAX;
        if (from == ZONES_MAX) continue;
        z.primaries[from]++;
        EACH_MEMBER_OF (m, g) {
            uint32_t to = may_inherit(m) && is_well_placed(m) ? zone_index(&z, m) : ZONES_MAX;
            if (to != ZONES_MAX) z.heir[from][to] = m;
        }
    }
    for (uint32_t from = 0; from < z.count; from++) {
        struct agent_node *n = last_heir(&z, from);
        if (n != NULL)
            return node_step(AGENT_PROMOTE, n, n->group,
                             "the zones have unequal numbers of primaries");
    }
    return NOTHING;
}

struct agent_step agent_plan(const struct agent_view *v)
{
    static const struct {
        struct agent_step (*next)(const struct agent_view *v);
        bool repairs;
    } rules[] = {{revive_groups, true},  {forget_the_gone, true},      {fill_groups, true},
                 {set_modes, false},     {relieve_the_leaving, false}, {trim_groups, false},
                 {spread_groups, false}, {agent_plan_slots, false},    {spread_primaries, false}};
    struct agent_step step = NOTHING;
    for (size_t i = 0; i < COUNT_OF(rules) && step.action == AGENT_WAIT; i++)
        if (rules[i].repairs || !only_repairs(v)) step = rules[i].next(v);
    return step;
}
