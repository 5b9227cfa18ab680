/* node/cluster/member/handover.c: decides how long a shutdown waits for the handover, which the
 * failover state machine performs (group_inputs.stopping). The thread that stops the node polls
 * and checks the deadline itself, so a hung control thread cannot block the shutdown. */
#include "node/cluster/member/handover.h"

#include "cluster/membership/membership.h"
#include "node/cluster/member/group.h"
#include "shard/base/log.h"

/* A primary waits this long before it hands over. If the whole cluster is being stopped, its
 * replicas have announced their own shutdown by then, and all nodes keep their roles. */
#define HEAD_START_MS 60u
#define WAIT_LEASES 3u
#define WAIT_MS_MAX 8000u /* Docker kills a container after ten seconds. */
/* How long a former primary keeps redirecting clients. They learn of the new primary from MOVED;
 * some libraries learn nothing from a closed connection. */
#define REDIRECT_MS 1000u

uint32_t handover_exempt[SHARDS_MAX];
atomic_bool handover_has_successor;

static _Atomic uint64_t began_ms; /* 0 if the node is not stopping. */
static _Atomic uint64_t deadline_ms;
/* When this node was last seen as primary during this shutdown, or 0. */
static _Atomic uint64_t primary_ms;
static atomic_bool done;

void handover_begin(void)
{
    config_lock();
    bool is_member = config.cluster_enabled;
    config_unlock();
    if (!is_member || node_loading() || began_ms != 0) return;
    uint64_t now_ms = group_clock_ms();
    uint64_t wait_ms = (uint64_t)cluster_group_settings_copy().lease_ms * WAIT_LEASES;
    deadline_ms = now_ms + (wait_ms < WAIT_MS_MAX ? wait_ms : WAIT_MS_MAX);
    primary_ms = 0;
    done = false;
    began_ms = now_ms;
}

bool handover_is_over(void)
{
    return began_ms == 0 || done || node.stopping || group_clock_ms() >= deadline_ms;
}

void handover_cancel(void)
{
    began_ms = 0;
}

bool handover__is_stopping(void)
{
    uint64_t since_ms = began_ms;
    if (since_ms == 0) return false;
    return group_status(cluster_group()).orders->role != GROUP_PRIMARY ||
           group_clock_ms() - since_ms >= HEAD_START_MS;
}

/* Returns why a handover cannot succeed, or NULL if it still may. */
static const char *obstacle(struct loop *l, const struct group_status *s)
{
    if (!membership_peer(l, s->successor).connected) return "no in-sync replica can take over";
    if (!membership_reaches_majority(l)) return "most of the Raft voters cannot be reached";
    return NULL;
}

/* Returns true if this replica should wait until its primary has taken it out of the in-sync
 * set. If it exited while in sync, the Raft majority might be lost with it, and the primary
 * would then wait for its lease with no way to remove it. */
static bool primary_needs_lease(struct loop *l, const struct group_orders *o)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    const struct topo_group *g = topology_group_find(t, o->group);
    const struct topo_node *primary = topology_node_find(t, o->primary.node);
    if (g == NULL || primary == NULL || o->role != GROUP_REPLICA) return false;
    for (uint32_t i = 0; i < g->members_count; i++)
        if (topo_id_equal(g->members[i].node, o->me.node) && g->members[i].standing != TOPO_IN_SYNC)
            return false;
    return membership_peer(l, g->primary).connected && membership_reaches_majority(l);
}

void handover__after_step(struct loop *l)
{
    if (handover_is_over()) return;
    struct group_status s = group_status(cluster_group());
    if (s.orders->role != GROUP_PRIMARY) {
        bool redirected = primary_ms == 0 || group_clock_ms() - primary_ms >= REDIRECT_MS ||
                          node.clients == 0 ||
                          !membership_peer(l, s.orders->primary.node).connected;
        done = membership_can_spare_vote(l) && redirected && !primary_needs_lease(l, s.orders);
        return;
    }
    const char *why = obstacle(l, &s);
    if (why != NULL && s.orders->replicas_count > 0)
        log_notice("stop", "this primary stops without a handover: %s{reason}", why);
    else if (why == NULL && primary_ms == 0)
        log_notice("stop", "handing over to a replica first; a second signal skips that");
    primary_ms = group_clock_ms();
    done = why != NULL;
}
