/* cluster/membership/leave.c: CLUSTER FORGET and RESET, on the control thread. A node is removed
 * in steps, each chosen from the current topology: first its vote, then its slots, its group
 * membership, and the node itself. A reset removes this node in the same way and then discards
 * its Raft log. */
#include <stdio.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"

#define NO_LEADER_MS 5000u
#define REMOVAL_MS 30000u
/* The topology can change between the choice of a step and its commit, as when a replica catches
 * up. So a refused step is chosen anew, and only this many refusals end the removal. */
#define REFUSALS_MAX 3u

struct removal {
    struct removal *next;
    struct membership_call *caller;
    struct topo_id node;
    bool is_reset, new_id;
    uint64_t begun_ms, leader_ms; /* When the removal began, and when a leader was last known. */
    struct ctl_call call;
    bool proposing;
    uint32_t refusals;
    char error[CTL_TEXT_BYTES];
};

static void add(struct loop *l, struct removal like)
{
    struct removal *r = mem_alloc(MEM_CLUSTER, sizeof *r);
    *r = like;
    r->next = l->removals;
    r->begun_ms = r->leader_ms = l->now_ms;
    l->removals = r;
}

void membership_forget(struct loop *l, struct membership_call *call, struct topo_id node)
{
    const struct topology *t = loop__topology(l);
    char error[64];
    /* Forgetting an already forgotten node succeeds. Tools send the command to every node, and
     * would treat an error from the second node as a failure. */
    if (topology_node_find(t, node) != NULL || topology_forgot(t, node)) {
        add(l, (struct removal){.caller = call, .node = node});
        return;
    }
    (void)snprintf(error, sizeof error, "Unknown node %s", topo_id_hex(node).text);
    call->done(call, error);
}

void membership_reset(struct loop *l, struct membership_call *call, bool new_id)
{
    if (topo_id_is_none(l->joining.host))
        add(l, (struct removal){
                   .caller = call, .node = ctl_me(l->ctl), .is_reset = true, .new_id = new_id});
    else
        call->done(call, CTL_JOINING);
}

/* ---- The steps of removing a node. */

static void fail(struct removal *r, const char *why)
{
    (void)snprintf(r->error, sizeof r->error, "%s", why);
}

static void step_done(struct ctl_call *call, const struct ctl_result *result)
{
    struct removal *r = container_of(call, struct removal, call);
    r->proposing = false;
    if (result->outcome == CTL_REFUSED && ++r->refusals == REFUSALS_MAX) fail(r, result->text);
}

static void propose(struct loop *l, struct removal *r, uint32_t type, const void *body)
{
    const char *why;
    assert(!r->proposing && !health__votes(l, r->node));
    r->call.done = step_done;
    r->proposing = ctl_propose(l->ctl, &r->call, type, body, &why);
    if (!r->proposing) fail(r, why);
}

static void release_slots(struct loop *l, struct removal *r, const struct topo_group *g)
{
    struct topo_range *ranges = mem_alloc(MEM_CLUSTER, TOPOLOGY_RANGES_MAX * sizeof *ranges);
    struct topo_range range;
    struct topo_slot_assign release = {.ranges = ranges, .expect_owner = g->id};
    const struct topo_group *owner;
    /* Nothing serves the keys of released slots, so no live copy of them may remain. */
    assert(r->is_reset ||
           (g->members_count == 1 && topology_node_find(loop__topology(l), r->node)->down));
    for (uint32_t from = 0; topology_next_range(loop__topology(l), from, &range, &owner);
         from = range.last + 1u)
        if (owner == g) ranges[release.ranges_count++] = range;
    propose(l, r, TOPO_SLOT_ASSIGN, &release);
    mem_free(MEM_CLUSTER, ranges, TOPOLOGY_RANGES_MAX * sizeof *ranges);
}

/* Returns why a primary cannot be forgotten, or NULL. Slots are taken away only from a primary
 * that is down and has no replica to succeed it. */
static const char *why_needed(const struct topo_node *node, const struct topo_group *g)
{
    if (g->members_count > 1)
        return "the node is a master with replicas: promote one by CLUSTER FAILOVER, or move or "
               "forget them first";
    if (g->slots_count > 0 && !node->down)
        return "the node serves slots and has not failed: move its slots away first";
    return NULL;
}

/* A primary that has restarted may have lost its WAL. Until the group has chosen a copy, its last
 * complete replica may hold the only one. */
static bool may_hold_only_copy(const struct topology *t, const struct topo_node *node,
                               const struct topo_group *g)
{
    const struct topo_node *primary = topology_node_find(t, g->primary);
    uint32_t complete = 0;
    for (uint32_t i = 0; i < g->members_count; i++)
        complete += g->members[i].standing != TOPO_OUTSIDE;
    return g->slots_count > 0 && complete == 2 && !node->down && !primary->down &&
           topology__member(g, node->info.id)->standing != TOPO_OUTSIDE &&
           topology__member(g, g->primary)->incarnation != primary->info.incarnation;
}

static void take_step(struct loop *l, struct removal *r, const struct topo_node *node)
{
    const struct topo_group *g = topology_group_of(loop__topology(l), r->node);
    bool is_primary = g != NULL && topo_id_equal(g->primary, r->node);
    if (is_primary && !r->is_reset && why_needed(node, g) != NULL) {
        fail(r, why_needed(node, g));
        return;
    }
    if (g != NULL && !is_primary && !r->is_reset &&
        may_hold_only_copy(loop__topology(l), node, g)) {
        fail(r, "its master has restarted, so it may hold the only copy: wait until the group "
                "serves again, or stop the node first");
        return;
    }
    voters__retire(l, r->node);
    if (r->proposing || topo_id_is_none(l->quorum.leader) || !l->quorum.settled ||
        health__votes(l, r->node))
        return;
    if (is_primary && g->slots_count > 0)
        release_slots(l, r, g);
    else if (is_primary && g->members_count > 1)
        propose(l, r, TOPO_GROUP_DELETE, &(struct topo_group_delete){.group = g->id});
    else if (g != NULL && !is_primary && topology__member(g, r->node)->standing != TOPO_OUTSIDE)
        propose(l, r, TOPO_REPLICA_REMOVE,
                &(struct topo_replica_remove){.group = g->id, .node = r->node});
    else
        propose(l, r, TOPO_NODE_FORGET, &(struct topo_node_forget){.node = r->node});
}

static void start_afresh(struct loop *l, struct removal *r)
{
    struct topo_id id = ctl_me(l->ctl);
    if (r->new_id) rng_secret(id.bytes, sizeof id.bytes);
    meet__cancel(l, "this node was reset");
    l->seeds.off = true;
    l->knows_ip = false;
    r->error[0] = '\0';
    loop__before_change(l);
    enum rc rc = ctl_leave(l->ctl, id, r->error, sizeof r->error);
    loop__after_change(l);
    if (rc == RC_OK)
        log_notice("cluster", "reset: this node is alone now, as %s{node}", topo_id_hex(id).text);
    if (rc != RC_OK && r->error[0] == '\0') fail(r, rc_text(rc));
}

/* Advances a removal by one step. Returns true when it has ended. */
static bool go_on(struct loop *l, struct removal *r)
{
    const struct topology *t = loop__topology(l);
    const struct topo_node *node = topology_node_find(t, r->node);
    if (!topo_id_is_none(l->quorum.leader)) r->leader_ms = l->now_ms;
    bool no_leader = l->now_ms - r->leader_ms >= NO_LEADER_MS;
    if (r->is_reset && (node == NULL || topology_nodes(t) == 1 || no_leader)) {
        start_afresh(l, r);
        return !r->proposing;
    }
    if (node == NULL)
        r->error[0] = '\0'; /* The node is gone, even if another request removed it. */
    else if (no_leader)
        fail(r, CTL_NO_QUORUM);
    else if (l->now_ms - r->begun_ms >= REMOVAL_MS)
        fail(
            r,
            "the Raft log needs the vote of the node: bring back or forget the failed nodes first");
    else if (r->error[0] == '\0')
        take_step(l, r, node);
    return !r->proposing && (node == NULL || r->error[0] != '\0');
}

static void finish(struct removal **at)
{
    struct removal *r = *at;
    *at = r->next;
    r->caller->done(r->caller, r->error[0] != '\0' ? r->error : NULL);
    mem_free(MEM_CLUSTER, r, sizeof *r);
}

void leave__tick(struct loop *l)
{
    for (struct removal **at = &l->removals; *at != NULL;) {
        if (go_on(l, *at))
            finish(at);
        else
            at = &(*at)->next;
    }
}

void leave__close(struct loop *l)
{
    while (l->removals != NULL) {
        fail(l->removals, "the node stops");
        finish(&l->removals);
    }
}
