/* cluster/failover/primary.c: what the primary of a group does in each step, on the control
 * thread.
 *
 * One invariant governs this file: any member that the Raft log could promote, now or through an
 * entry in flight, has every committed write, and has promised not to run for promotion while
 * this node serves. Therefore commits wait for a member from before its entry into the in-sync
 * set is proposed until its removal is applied. */
#include "cluster/failover/failover_priv.h"

#include "shard/base/log.h"
#include "shard/base/planted.h"

/* A replica that lags less than this many tenths of the lease time is close enough for commits to
 * wait for it. */
#define NEAR_TENTHS 3u
/* In the sync modes, where clients wait for it, a replica leaves the in-sync set if it lags this
 * many tenths of the lease time. */
#define LAG_TENTHS_SYNC 10u
/* The lag limit in async mode, where no client waits, in tenths of the lease time. */
#define LAG_TENTHS_ASYNC 100u
/* Adding a replica to the in-sync set, or a handover, is abandoned after this many tenths of the
 * lease time. */
#define ATTEMPT_TENTHS 10u
/* A replica that runs for promotion needs at most this many tenths of the lease time. */
#define TAKE_OVER_TENTHS 20u
/* A primary that cannot serve for this many tenths of the lease time resigns, since another member
 * may do better. */
#define RESIGN_TENTHS 10u
/* The time for a handover by a primary that is isolated, and by one that is slow, in tenths of the
 * lease time. */
#define YIELD_TENTHS 10u
#define YIELD_TENTHS_SLOW 50u
/* The delay before a stopping replica is taken out of the in-sync set. If the whole cluster is
 * being stopped, the primary knows by then that it stops too, and its replicas stay in sync. */
#define FAREWELL_MS 200u

/* ---- tracking the replicas */

static void take_farewells(struct group *g)
{
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        struct peer *p = &g->tenure.peers[i];
        if ((p->heartbeat.flags & HEARTBEAT_STOPS) == 0)
            p->stops_ms = 0;
        else if (p->stops_ms == 0)
            p->stops_ms = g->in.now_ms;
        assert(p->stops_ms <= g->in.now_ms);
    }
}

static void take_grants(struct group *g)
{
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        struct peer *p = &g->tenure.peers[i];
        if (!p->heartbeat_is_new || p->heartbeat.stamp_ms == 0 ||
            p->heartbeat.stamp_ms > g->in.now_ms)
            continue;
        uint64_t from_ms = guard(LEASE_FROM_SENDING) ? p->heartbeat.stamp_ms : g->in.now_ms;
        p->granted_ms = later(p->granted_ms, from_ms);
        p->lease_until_ms = later(p->lease_until_ms, from_ms + p->heartbeat.lease_ms);
    }
}

static void take_progress(struct group *g)
{
    const struct group_report *r = g->in.report;
    for (uint32_t i = 0; i < r->replicas_count; i++) {
        struct peer *p = group__peer(g, r->replicas[i].who.node);
        uint32_t lag_ms = r->replicas[i].lag_ms;
        if (p != NULL && same_incarnation(p->who, r->replicas[i].who) &&
            lag_ms != GROUP_NO_STREAM && lag_ms < g->in.now_ms)
            p->synced_ms = later(p->synced_ms, g->in.now_ms - lag_ms);
    }
}

/* Discounts the lag that builds up while the primary itself is stalled. Expelling replicas for
 * that would leave no member to promote. */
static void excuse_own_stall(struct group *g)
{
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        struct peer *p = &g->tenure.peers[i];
        uint64_t lag_ms = group__since(g, p->synced_ms);
        if (g->in.report->stalled) p->excused_ms += g->step_ms;
        if (p->excused_ms > lag_ms) p->excused_ms = lag_ms;
    }
}

static bool is_in_sync(const struct group *g, const struct peer *p)
{
    return group__member(g, p->who.node)->standing == TOPO_IN_SYNC;
}

static bool is_near(const struct group *g, const struct peer *p)
{
    uint64_t now_ms = g->in.now_ms;
    assert(p->synced_ms <= now_ms && p->granted_ms <= now_ms);
    return p->synced_ms != 0 && now_ms - p->synced_ms <= tenths(g, NEAR_TENTHS) &&
           p->granted_ms != 0 && now_ms - p->granted_ms <= tenths(g, NEAR_TENTHS) &&
           (p->heartbeat.flags & (HEARTBEAT_DISK_FAILED | HEARTBEAT_STOPS)) == 0;
}

/* ---- removing replicas from the in-sync set */

static bool has_restarted(const struct group *g, const struct peer *p)
{
    return group__member(g, p->who.node)->incarnation != p->who.incarnation;
}

/* Returns why the replica must leave the in-sync set, or NULL if it may stay. */
static const char *reason_to_expel(const struct group *g, const struct peer *p)
{
    assert(is_in_sync(g, p));
    uint32_t lag_max = g->topo->mode == TOPO_ASYNC ? LAG_TENTHS_ASYNC
                       : g->in.reach.is_shaky      ? DEFER_TENTHS
                                                   : LAG_TENTHS_SYNC;
    if (has_restarted(g, p)) return "has restarted";
    if ((p->heartbeat.flags & HEARTBEAT_DISK_FAILED) != 0) return "cannot write to its disk";
    /* Removing a stopping replica from the in-sync set may need that replica's Raft vote, so it is
     * proposed before the replica exits. */
    if (p->stops_ms != 0 && g->in.now_ms - p->stops_ms >= FAREWELL_MS && !g->in.stopping)
        return "stops";
    /* A replica that runs for promotion grants no lease. It gets extra time, because expelling
     * it would undo CLUSTER FAILOVER FORCE. */
    bool stands = group__hears(g, p) && p->heartbeat.stamp_ms == 0;
    uint32_t extra = stands ? TAKE_OVER_TENTHS : 0;
    if (group__since(g, p->granted_ms) > tenths(g, SUSPECT_TENTHS + extra))
        return "does not answer";
    if (group__since(g, p->synced_ms) > p->excused_ms + tenths(g, lag_max + extra) &&
        !g->in.report->disk_failed && !g->in.report->hangs)
        return "lags too far behind";
    return NULL;
}

/* Returns true if the replicas that have just fallen silent are enough to serve on their own,
 * while the rest of the group is not. They then get time to take over. If they were expelled
 * first, their new primary would have to wait one more lease time. */
static bool others_may_take_over(const struct group *g)
{
    uint32_t silent = 0;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        uint64_t ms = group__since(g, p->granted_ms);
        silent +=
            is_in_sync(g, p) && ms > tenths(g, NEAR_TENTHS) && ms < tenths(g, TAKE_OVER_TENTHS);
    }
    assert(silent <= topo_group_isr(g->topo));
    return silent >= g->topo->min_isr && topo_group_isr(g->topo) - silent < g->topo->min_isr;
}

static void shrink(struct group *g)
{
    assert(g->in.now_ms >= g->tenure.opens_ms);
    struct topo_member out[TOPOLOGY_MEMBERS_MAX];
    const char *why[TOPOLOGY_MEMBERS_MAX];
    uint32_t count = 0;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (!is_in_sync(g, p)) continue;
        uint64_t silent_ms = group__since(g, p->granted_ms);
        if (silent_ms > tenths(g, NEAR_TENTHS) && !has_restarted(g, p) &&
            !group__may_blame(g, silent_ms))
            continue;
        why[count] = reason_to_expel(g, p);
        if (why[count] == NULL) continue;
        out[count++] =
            (struct topo_member){p->who.node, group__member(g, p->who.node)->incarnation};
    }
    struct topo_isr_shrink entry = {.group = g->topo->id,
                                    .epoch = g->topo->epoch,
                                    .out = out,
                                    .out_count = count,
                                    .by = g->in.me};
    if (count == 0 || others_may_take_over(g) || !group__propose(g, TOPO_ISR_SHRINK, &entry))
        return;
    for (uint32_t i = 0; i < count; i++)
        log_warning("group",
                    "replica %s{replica} %s{reason}: proposing to take it out of the in-sync set",
                    topo_id_hex(out[i].node).text, why[i]);
}

/* ---- attempts: adding a replica to the in-sync set (a join), and handing over to one */

/* Begins adding a replica to the in-sync set, or a handover, but only if the Raft log answers.
 * Without a Raft majority, an attempt could never be ended once its entry was proposed. An isolated
 * primary takes the word of the replica, which asks only while the Raft log answers it. */
static void attempt_begin(struct group *g, struct attempt *a, const struct peer *p)
{
    assert(g->tenure.join.stage == ATTEMPT_NONE && g->tenure.handover.stage == ATTEMPT_NONE);
    bool is_asked = a == &g->tenure.handover && (p->heartbeat.flags & HEARTBEAT_ASKS_HANDOVER) != 0;
    if (!(is_asked && g->in.reach.isolated) && !group__log_answers(g)) return;
    *a = (struct attempt){.stage = ATTEMPT_ORDERED, .with = p->who, .began_ms = g->in.now_ms};
    g->hurry = true;
}

/* Returns true if the attempt is overdue, or if its replica has restarted or left the group. */
static bool attempt_has_failed(struct group *g, const struct attempt *a)
{
    assert(a->stage != ATTEMPT_NONE && a->began_ms <= g->in.now_ms);
    const struct peer *p = group__peer(g, a->with.node);
    return p == NULL || !same_incarnation(p->who, a->with) ||
           g->in.now_ms - a->began_ms > tenths(g, ATTEMPT_TENTHS);
}

/* Ends an attempt (a change of the in-sync set, or a handover) whose Raft entry may still be
 * applied. Only a new epoch rules that out, so this proposes one when the attempt has failed.
 * Clients may be held back until then. */
static void attempt_settle(struct group *g, struct attempt *a)
{
    assert(a->stage == ATTEMPT_BOUND);
    struct topo_group_epoch next = {.group = g->topo->id, .epoch = a->epoch + 1};
    if (g->topo->epoch != a->epoch)
        a->stage = ATTEMPT_NONE;
    else if (attempt_has_failed(g, a))
        (void)group__propose(g, TOPO_GROUP_EPOCH, &next);
}

/* Advances a handover, or a replica's entry into the in-sync set. Returns true once the replica has
 * everything that was written before the data plane followed the new orders. */
static bool attempt_advance(struct group *g, struct attempt *a)
{
    if (a->stage == ATTEMPT_BOUND) attempt_settle(g, a);
    if (a->stage == ATTEMPT_NONE || a->stage == ATTEMPT_BOUND) return false;
    if (attempt_has_failed(g, a)) {
        a->stage = ATTEMPT_NONE;
        return false;
    }
    g->hurry = true;
    if (a->stage == ATTEMPT_ORDERED) {
        if (group__obeyed(g)) a->stage = ATTEMPT_CATCH_UP;
        return false;
    }
    /* Record the time one step after the report that confirmed the orders. The step that saw the
     * report had read its clock before it, so that time would be too early. */
    if (a->obeyed_ms == 0) a->obeyed_ms = g->in.now_ms;
    return group__peer(g, a->with.node)->synced_ms > a->obeyed_ms || !guard(CATCH_UP);
}

static void attempt_bind(const struct group *g, struct attempt *a)
{
    assert(a->stage == ATTEMPT_CATCH_UP && a->obeyed_ms != 0);
    assert(g->orders.role == GROUP_PRIMARY && g->orders.history == g->topo->history);
    a->stage = ATTEMPT_BOUND;
    a->epoch = g->topo->epoch;
    a->began_ms = g->in.now_ms;
}

static bool is_awaited(const struct group_orders *o, struct topo_id node)
{
    for (uint32_t i = 0; i < o->replicas_count; i++)
        if (topo_id_equal(o->replicas[i].who.node, node)) return o->replicas[i].awaited;
    return false;
}

static void grow(struct group *g)
{
    struct attempt *a = &g->tenure.join;
    struct topo_isr_grow entry = {.group = g->topo->id,
                                  .epoch = g->topo->epoch,
                                  .in = &a->with,
                                  .in_count = 1,
                                  .by = g->in.me};
    if (attempt_advance(g, a) && group__propose(g, TOPO_ISR_GROW, &entry)) {
        assert(is_awaited(&g->orders, a->with.node));
        attempt_bind(g, a);
        log_notice("group", "replica %s{replica} has caught up: proposing it for the in-sync set",
                   topo_id_hex(a->with.node).text);
    }
    if (g->tenure.handover.stage != ATTEMPT_NONE) return;
    for (uint32_t i = 0; i < g->tenure.peers_count && a->stage == ATTEMPT_NONE; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (!is_in_sync(g, p) && is_near(g, p)) attempt_begin(g, a, p);
    }
}

/* Returns true if every write up to written_ms is committed, so that no client is left waiting
 * for a reply that this node could not send after a handover. */
static bool all_is_committed(const struct group *g, uint64_t written_ms)
{
    assert(written_ms != 0 && written_ms <= g->in.now_ms);
    for (uint32_t i = 0; i < g->tenure.peers_count && g->topo->mode != TOPO_ASYNC; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (is_in_sync(g, p) && p->synced_ms <= written_ms) return false;
    }
    return true;
}

/* Returns the in-sync replica that lags least among those willing to be promoted, or all zeros. */
static struct topo_id best_successor(const struct group *g)
{
    const struct peer *best = NULL;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (!is_in_sync(g, p) || !group__hears(g, p) ||
            (p->heartbeat.flags & HEARTBEAT_NOT_CANDIDATE) != 0)
            continue;
        if (best == NULL || p->synced_ms > best->synced_ms) best = p;
    }
    return best != NULL ? best->who.node : (struct topo_id){{0}};
}

/* Returns true if a handover to a better placed replica should begin. If that takes too long, or the
 * link inside the group is bad too, any fit replica is asked to let the lease run out. Only that
 * replica may ask for a handover then, because ending one changes the epoch, and would void its
 * promotion. */
static bool yields(struct group *g)
{
    struct tenure *t = &g->tenure;
    bool had_yielded = t->yielded;
    t->yielded = group__should_yield(g);
    if (t->yielded && !had_yielded)
        log_warning("group", "this primary %s{trouble}: giving way to replica %s{replica}",
                    g->in.reach.isolated ? "has no good links with most Raft voters"
                                         : "is held up most of the time",
                    topo_id_hex(t->better).text);
    bool is_late = (group__since(g, g->fitness.connected_ms) >= tenths(g, YIELD_TENTHS) &&
                    !planted(TWO_VERDICTS)) ||
                   (t->yielded && g->in.now_ms - t->outdone_ms >= tenths(g, YIELD_TENTHS_SLOW));
    if (is_late) g->heartbeat.flags |= HEARTBEAT_YIELDS;
    return t->yielded && !is_late;
}

static void hand_over(struct group *g)
{
    struct attempt *a = &g->tenure.handover;
    bool gives_way = yields(g);
    g->tenure.successor = gives_way ? g->tenure.better : best_successor(g);
    if (attempt_advance(g, a) && all_is_committed(g, a->obeyed_ms)) {
        assert(g->orders.service != GROUP_SERVE);
        attempt_bind(g, a);
        log_notice("group", "handing over to %s{replica}, which has all writes",
                   topo_id_hex(a->with.node).text);
    }
    if (a->stage == ATTEMPT_BOUND) g->heartbeat.successor = a->with.node;
    /* Start no handover while a replica is being added or clients are held back, so that clients
     * are served between two attempts. */
    if (g->tenure.join.stage != ATTEMPT_NONE || g->orders.service != GROUP_SERVE ||
        !group__obeyed(g))
        return;
    for (uint32_t i = 0; i < g->tenure.peers_count && a->stage == ATTEMPT_NONE; i++) {
        const struct peer *p = &g->tenure.peers[i];
        bool wanted =
            (p->heartbeat.flags & HEARTBEAT_ASKS_HANDOVER) != 0 ||
            ((g->in.stopping || gives_way) && topo_id_equal(p->who.node, g->tenure.successor));
        if (wanted && is_in_sync(g, p) && is_near(g, p)) attempt_begin(g, a, p);
    }
}

/* ---- Computing the data plane's orders (orders.h) and the primary's lease. */

static struct group_replica order_for(const struct group *g, const struct peer *p)
{
    const struct topo_group_member *m = group__member(g, p->who.node);
    const struct attempt *join = &g->tenure.join;
    if (m->standing == TOPO_IN_SYNC)
        return (struct group_replica){.who = {m->node, m->incarnation},
                                      .awaited =
                                          guard(SHRINK_FIRST) || reason_to_expel(g, p) == NULL};
    if (join->stage != ATTEMPT_NONE && topo_id_equal(join->with.node, m->node))
        return (struct group_replica){
            .who = join->with, .awaited = guard(JOINER_STAYS) || join->stage != ATTEMPT_BOUND};
    return (struct group_replica){.who = p->who};
}

static void shorten_lease(struct group *g, uint64_t until_ms)
{
    if (until_ms < g->next_lease_ms) g->next_lease_ms = until_ms;
}

static void list_replicas(struct group *g)
{
    assert(g->next.replicas_count == 0 && g->tenure.peers_count < TOPOLOGY_MEMBERS_MAX);
    bool any_eligible = false;
    g->next_lease_ms = GROUP_LEASE_FOREVER;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        struct group_replica r = order_for(g, p);
        g->next.replicas[g->next.replicas_count++] = r;
        if (r.awaited && guard(LEASE) && !planted(NO_LEASE))
            shorten_lease(g, same_incarnation(r.who, p->who) ? p->lease_until_ms : 0);
        any_eligible |= group__member(g, p->who.node)->standing == TOPO_ELIGIBLE;
    }
    if (!any_eligible || !guard(LOG_LEASE)) return;
    /* An eligible member grants no lease, but could be promoted. None had been promoted when our
     * last Raft entry was decided, and one that is promoted later waits a full lease time before it
     * serves. So that entry acts as a lease. */
    (void)group__log_answers(g);
    shorten_lease(g, g->log.confirmed_ms == 0 ? 0 : g->log.confirmed_ms + tenths(g, 10));
}

static void waive_lease(struct group *g)
{
    if (g->in.waives_lease && g->topo->mode == TOPO_ASYNC)
        g->next_lease_ms = later(g->next_lease_ms, g->in.now_ms + tenths(g, 10));
}

static void choose_service(struct group *g)
{
    assert(g->next.service == GROUP_HOLD);
    const struct tenure *t = &g->tenure;
    if (!t->opened) {
        g->state = g->in.now_ms < t->opens_ms ? "awaiting-old-lease" : "too-few-in-sync";
    } else if (t->handover.stage != ATTEMPT_NONE &&
               (guard(HANDOVER_HOLDS) || t->handover.stage != ATTEMPT_BOUND)) {
        g->state = "handing-over";
    } else if (g->in.now_ms >= g->next_lease_ms) {
        g->state = "no-lease";
    } else {
        assert(g->in.now_ms >= t->opens_ms);
        g->state = g->next.too_few ? "too-few-in-sync" : "serving";
        g->next.service = GROUP_SERVE;
    }
}

void group__lead(struct group *g)
{
    assert(same_incarnation(g->next.primary, g->in.me));
    struct tenure *t = &g->tenure;
    g->next.role = GROUP_PRIMARY;
    g->next.too_few = topo_group_isr(g->topo) < g->topo->min_isr && guard(TOO_FEW);
    take_grants(g);
    take_farewells(g);
    take_progress(g);
    excuse_own_stall(g);
    if (g->in.now_ms >= t->opens_ms) {
        /* Serve only once enough members are in sync. Until then another member could be promoted
         * without the newest writes that this one received as a replica, so no client may read
         * those writes. */
        t->opened |= !g->next.too_few;
        shrink(g);
        grow(g);
        hand_over(g);
    }
    assert(t->join.stage == ATTEMPT_NONE || t->handover.stage == ATTEMPT_NONE);
    list_replicas(g);
    waive_lease(g);
    choose_service(g);
    assert(g->next.service != GROUP_SERVE || g->in.now_ms < g->next_lease_ms);
    g->heartbeat.stamp_ms = g->in.now_ms;
    g->heartbeat.lease_ms = g->in.settings.lease_ms;
    g->heartbeat.lineage = t->source.fork;
    if (t->source.recovered) g->heartbeat.flags |= HEARTBEAT_RECOVERED;
    if (g->next.too_few && g->in.reach.lacks_replicas)
        g->heartbeat.flags |= HEARTBEAT_LACKS_REPLICAS;
    bool stuck = t->opened && t->unserved_ms != 0 &&
                 group__since(g, t->unserved_ms) > tenths(g, RESIGN_TENTHS);
    if (stuck || g->in.report->disk_failed || g->in.report->disk_low || g->in.report->hangs)
        g->heartbeat.flags |= HEARTBEAT_RESIGNS;
}
