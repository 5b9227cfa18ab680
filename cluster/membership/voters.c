/* cluster/membership/voters.c: keeps the number of Raft voters at one, three or five, on the
 * leader's control thread. It describes the nodes to voter_plan() and carries out the step that
 * comes back, one at a time. No plan is stored between steps, so a new leader simply continues. */
#include "cluster/control/loop_priv.h"
#include "cluster/membership/voter_plan.h"
#include "shard/base/log.h"

/* A request to take away a node's vote expires after this long unless it is repeated. */
#define RETIRING_MS 2000u
#define LEADER_DISK_WAIT_MS 1500u

static void mark_retiring(struct loop *l, struct topo_id node)
{
    struct peer *p = peers__find(l, node);
    if (p != NULL) p->retiring_until_ms = l->now_ms + RETIRING_MS;
    if (loop__is_me(l, node)) l->retiring_until_ms = l->now_ms + RETIRING_MS;
}

void voters__on_retire(struct loop *l, struct peer *from, const union meta_message *m)
{
    if (from->listed) mark_retiring(l, m->name.node);
}

void voters__retire(struct loop *l, struct topo_id node)
{
    mark_retiring(l, node);
    loop__send(l, l->quorum.leader, META_RETIRE, &meta_name_wire, &(struct meta_name){node});
}

bool membership_can_spare_vote(struct loop *l)
{
    uint32_t voters = 0, others = 0;
    if (!health__votes(l, ctl_me(l->ctl)) || !membership_reaches_majority(l)) return true;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        if (p->listed && health__is_alive(l, p)) (*(health__votes(l, p->id) ? &voters : &others))++;
    }
    /* If this node is already retiring and the only other live node is a voter, the vote is
     * still being handed over. */
    bool retires = l->now_ms < l->retiring_until_ms;
    if (2 * voters > l->quorum.voters_count || (others == 0 && !(retires && voters > 0)))
        return true;
    voters__retire(l, ctl_me(l->ctl));
    return false;
}

static bool is_replica_in(const struct topo_group *g, struct topo_id node)
{
    return g != NULL && !topo_id_equal(g->primary, node);
}

/* Returns true if a node is silent but not yet marked down. Changing the voters would restart the
 * count of its silence, and delay marking it down. */
static bool awaits_verdict(const struct loop *l)
{
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        const struct topo_node *node = topology_node_find(loop__topology(l), p->id);
        if (node != NULL && !node->down && !health__is_alive(l, p)) return true;
    }
    return false;
}

/* Records which nodes are replicas. Roles count only after the slot map has been unchanged for
 * the voter timeout, so that they move no votes during failovers or a rolling restart. */
static void update_roles(struct loop *l)
{
    const struct topology *t = loop__topology(l);
    if (l->roles.map_version != topology_map_version(t)) {
        l->roles.map_version = topology_map_version(t);
        l->roles.since_ms = l->now_ms;
        l->roles.stable = false;
    }
    if (l->roles.stable || l->now_ms - l->roles.since_ms < l->settings.voter_timeout_ms) return;
    if (awaits_verdict(l)) return;
    l->roles.stable = true;
    l->roles.replica = is_replica_in(loop__own_group(l), ctl_me(l->ctl));
    for (uint32_t i = 0; i < l->peers.count; i++)
        ((struct peer *)l->peers.at[i])->replica = false;
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        for (uint32_t j = 0; j < g->members_count; j++) {
            struct peer *p = peers__find(l, g->members[j].node);
            if (p != NULL) p->replica = is_replica_in(g, p->id);
        }
    }
}

static uint32_t describe(const struct loop *l, const struct rl_status *s, struct voter_node *nodes)
{
    uint32_t count = 1;
    nodes[0] = (struct voter_node){.raft_id = s->id,
                                   .place = health__place(l, ctl_me(l->ctl)),
                                   .alive = true,
                                   .replica = l->roles.stable && l->roles.replica,
                                   .retiring = l->now_ms < l->retiring_until_ms ||
                                               ctl_is_forgotten(l->ctl)};
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        if (topology_node_find(loop__topology(l), p->id) == NULL) continue;
        bool alive = health__is_alive(l, p);
        nodes[count++] = (struct voter_node){.raft_id = p->raft_id,
                                             .place = health__place(l, p->id),
                                             .alive = alive && !p->log_failed,
                                             .replica = l->roles.stable && p->replica,
                                             .failed = alive ? p->log_failed
                                                             : l->now_ms - p->heard_ms >=
                                                                   l->settings.voter_timeout_ms,
                                             .retiring = l->now_ms < p->retiring_until_ms};
    }
    for (uint32_t i = 0; i < s->members.count; i++) {
        const struct rl_member *m = &s->members.at[i];
        uint32_t at = 0;
        while (at < count && nodes[at].raft_id != m->id)
            at++;
        if (at == count) nodes[count++] = (struct voter_node){.raft_id = m->id, .retiring = true};
        nodes[at].role = m->role == RL_VOTER ? VOTER_VOTES : VOTER_LEARNER;
    }
    return count;
}

static void step_done(struct rl_call *call, const struct rl_result *result)
{
    (void)result;
    container_of(call, struct loop, voter_change)->voter_changing = false;
}

static void take_step(struct loop *l, struct voter_step step)
{
    static const struct {
        enum rl_change_kind kind;
        enum rl_role role;
        const char *words;
    } actions[] = {
        [VOTER_ADD] = {RL_ADD, RL_SPARE, "is added to"},
        [VOTER_PROMOTE] = {RL_ASSIGN, RL_VOTER, "gets a vote in"},
        [VOTER_DEMOTE] = {RL_ASSIGN, RL_STANDBY, "loses its vote in"},
        [VOTER_REMOVE] = {RL_REMOVE, RL_SPARE, "is removed from"},
        [VOTER_TRANSFER] = {.words = "is asked to lead"},
    };
    const struct peer *p = peers__by_raft_id(l, step.raft_id);
    struct topo_hex node = p != NULL ? topo_id_hex(p->id) : (struct topo_hex){"(forgotten)"};
    struct rl_change change = {.kind = actions[step.action].kind,
                               .id = step.raft_id,
                               .address = node.text,
                               .role = actions[step.action].role,
                               .some_failed = step.some_failed};
    struct rl *raft = ctl_raft(l->ctl);
    l->voter_change.done = step_done;
    enum rc rc = step.action == VOTER_TRANSFER ? rl_transfer(raft, &l->voter_change, step.raft_id)
                                               : rl_change(raft, &l->voter_change, &change);
    l->voter_changing = rc == RC_OK;
    if (rc == RC_OK)
        log_notice("cluster", "node %s{node} %s the Raft log", node.text,
                   actions[step.action].words);
}

/* Transfers the leadership to a healthy voter. A leader whose disk hangs keeps sending
 * heartbeats, so the followers would never replace it. */
static void give_way(struct loop *l)
{
    for (uint32_t i = 0; i < l->quorum.voters_count; i++) {
        uint32_t at = (l->heir_turn++) % l->quorum.voters_count;
        const struct peer *p = peers__find(l, l->quorum.voters[at].node);
        if (p == NULL || !health__is_alive(l, p) || p->log_failed) continue;
        take_step(l, (struct voter_step){.action = VOTER_TRANSFER, .raft_id = p->raft_id});
        return;
    }
}

void voters__tick(struct loop *l)
{
    struct rl_status s;
    if (!loop__leads(l) || !ctl_is_member(l->ctl) || l->voter_changing) return;
    ctl_status(l->ctl, &s);
    if (s.disk_wait_ms >= LEADER_DISK_WAIT_MS) give_way(l);
    if (!s.ready || l->voter_changing) return;
    const struct peer *heir = reach__better_leader(l);
    if (heir != NULL && l->now_ms >= heir->retiring_until_ms) {
        take_step(l, (struct voter_step){.action = VOTER_TRANSFER, .raft_id = heir->raft_id});
        return;
    }
    update_roles(l);
    size_t bytes = (1 + l->peers.count + RAFT_MEMBERS_MAX) * sizeof(struct voter_node);
    struct voter_node *nodes = mem_alloc(MEM_CLUSTER, bytes);
    struct voter_step step = voter_plan(nodes, describe(l, &s, nodes));
    mem_free(MEM_CLUSTER, nodes, bytes);
    if (step.action != VOTER_WAIT) take_step(l, step);
}
