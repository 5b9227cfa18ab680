/* cluster/failover/replica.c: what every member other than the serving primary does in each
 * step, on the control thread. That includes a primary that has restarted. The member grants
 * leases, and runs for promotion when the primary is gone.
 *
 * A candidate checks that the Raft log answers, stops granting leases, waits for its last one to
 * expire, fences its data plane, and proposes itself. Of several candidates the Raft log accepts
 * the first; the ranking here only makes it likely that the best one is first. */
#include "cluster/failover/failover_priv.h"

#include "shard/base/log.h"

/* A candidate waits this many tenths of the lease time for each candidate that ranks better. */
#define RANK_TENTHS 10u

static const struct topo_group_member *self(const struct group *g)
{
    return group__member(g, g->in.me.node);
}

static bool is_primary_node(const struct group *g, struct topo_id node)
{
    return topo_id_equal(g->topo->primary, node);
}

/* ---- ranking the candidates */

static enum rating own_rating(const struct group *g)
{
    const struct group_report *r = g->in.report;
    const struct topo_group_member *m = self(g);
    if (!r->intact && guard(INTACT)) return RATING_NONE;
    if (m->standing != TOPO_OUTSIDE && m->incarnation == g->in.me.incarnation)
        return RATING_IN_MEMORY;
    if (lineage_is_foreign(&r->lineage, g->topo->id)) return RATING_NONE;
    bool blank = (r->lineage.flags & LINEAGE_BLANK) != 0 && guard(LINEAGE);
    if (m->standing != TOPO_OUTSIDE && r->persistent && !blank) return RATING_ON_DISK;
    if (is_primary_node(g, m->node)) return RATING_EMPTY;
    return r->lineage.history != 0 || r->lineage.stream != 0 ? RATING_BEHIND : RATING_NONE;
}

/* Returns true if this node was the primary of some slots and has come back without its WAL. It is
 * then promoted only on request. Moon 0.1 stored no lineage in the WAL, so in a cluster that it ran
 * last, a WAL without one may simply belong to an empty group. */
static bool has_lost_wal(const struct group *g)
{
    return g->heartbeat.rating == RATING_EMPTY && g->in.report->persistent &&
           g->topo->slots_count > 0 && topology_level(g->in.topology) >= LEVEL_0_2;
}

static bool is_better(const struct group *g, const struct peer *p)
{
    struct group_position theirs = p->heartbeat.position, ours = g->heartbeat.position;
    if (theirs.history != ours.history) return theirs.history > ours.history;
    if (theirs.offset != ours.offset) return theirs.offset > ours.offset;
    if (p->heartbeat.bad_links != g->heartbeat.bad_links)
        return p->heartbeat.bad_links < g->heartbeat.bad_links;
    return topo_id_compare(p->who.node, g->in.me.node) < 0;
}

/* Counts the other candidates that also have all acknowledged writes in memory, and have more data
 * than this member. */
static uint32_t better_candidates(const struct group *g)
{
    assert(g->heartbeat.rating == RATING_IN_MEMORY);
    uint32_t count = 0;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        count += group__hears(g, p) && p->heartbeat.rating == RATING_IN_MEMORY &&
                 (p->heartbeat.flags & HEARTBEAT_NOT_CANDIDATE) == 0 && is_better(g, p);
    }
    return count;
}

/* ---- deciding whether to run for promotion */

static bool primary_is_gone(struct group *g)
{
    const struct peer *p = group__primary(g);
    if (p == NULL || group__since(g, p->heard_ms) > tenths(g, SUSPECT_TENTHS)) return true;
    if (g->heartbeat.rating != RATING_IN_MEMORY) return false;
    uint32_t flags = p->heartbeat.flags;
    bool is_fit = (g->heartbeat.flags & (HEARTBEAT_FIT | HEARTBEAT_NOT_CANDIDATE)) == HEARTBEAT_FIT;
    if ((flags & HEARTBEAT_LACKS_REPLICAS) != 0 && is_fit && !g->in.reach.lacks_replicas)
        return true;
    return self(g)->standing == TOPO_IN_SYNC &&
           ((flags & HEARTBEAT_RESIGNS) != 0 || ((flags & HEARTBEAT_YIELDS) != 0 && is_fit));
}

static bool is_successor(struct group *g)
{
    const struct peer *p = group__primary(g);
    return p != NULL && p->heartbeat.epoch == g->topo->epoch &&
           topo_id_equal(p->heartbeat.successor, g->in.me.node);
}

/* Returns true if this member reaches enough others to meet min_isr. An eligible member that
 * could not serve would only keep displacing one that can. So would one whose links with the
 * others are poor, which therefore lets them go first. */
static bool could_serve(struct group *g)
{
    if (g->in.reach.lacks_replicas && g->in.now_ms - g->tenure.gone_ms < tenths(g, DEFER_TENTHS))
        return false;
    uint32_t reached = 1;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++)
        reached += group__hears(g, &g->tenure.peers[i]);
    return reached >= g->topo->min_isr;
}

#define NO_CAUSE ((enum topo_cause)0)

static enum topo_cause reason_for_candidacy(struct group *g)
{
    bool gone = g->tenure.gone_ms != 0;
    bool willing = gone && (g->heartbeat.flags & HEARTBEAT_NOT_CANDIDATE) == 0;
    if (g->heartbeat.rating == RATING_IN_MEMORY) {
        if (is_successor(g)) return TOPO_PLANNED;
        if (g->request.kind >= GROUP_FORCE) return TOPO_FAILOVER;
        if (self(g)->standing == TOPO_ELIGIBLE && !could_serve(g)) return NO_CAUSE;
        uint64_t turn_ms = g->tenure.gone_ms + tenths(g, RANK_TENTHS * better_candidates(g));
        if (willing && group__primary(g) != NULL)
            willing = group__may_blame(g, g->in.now_ms - g->tenure.gone_ms);
        return willing && g->in.now_ms >= turn_ms ? TOPO_FAILOVER : NO_CAUSE;
    }
    if (!gone) return NO_CAUSE;
    if (g->request.kind == GROUP_TAKEOVER) return TOPO_RECOVER;
    if (!group__has_reported(g)) return NO_CAUSE;
    if (g->tenure.peers_count == 0 && willing) return TOPO_RESTART;
    if (g->heartbeat.rating == RATING_BEHIND && !guard(IN_SYNC_ONLY)) return TOPO_RECOVER;
    if (!g->in.report->intact && !guard(INTACT)) return TOPO_RECOVER;
    g->recovery = group__recovery(g, &g->has_best_copy);
    return g->recovery == RECOVERY_LEADS ? TOPO_RECOVER : NO_CAUSE;
}

const char *group__request_obstacle(struct group *g)
{
    assert(g->next.role != GROUP_PRIMARY && !g->tenure.bound);
    bool gone = g->tenure.gone_ms != 0;
    if (g->heartbeat.rating == RATING_IN_MEMORY)
        return gone ? "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"
                    : "ERR The primary has not handed over: this replica lags, or the primary "
                      "cannot reach a majority of the Raft voters. See CLUSTER GROUP INFO there";
    return gone ? "ERR This node is not in sync and may lack acknowledged writes. Bring back a "
                  "member that is, or accept the loss with CLUSTER FAILOVER TAKEOVER"
                : "ERR This replica is not in sync with its primary. Try again when CLUSTER "
                  "GROUP INFO says that it is";
}

/* ---- running for promotion */

static bool leases_have_ended(struct group *g, enum topo_cause cause)
{
    if (cause == TOPO_PLANNED || cause == TOPO_RESTART || !guard(PROMISE)) return true;
    /* A previous process of this node may have granted a lease just before it ended. */
    if (cause == TOPO_RECOVER && g->in.now_ms - g->started_ms < grace_ms(tenths(g, 10)))
        return false;
    return group__primary(g) == NULL || g->in.now_ms >= g->promised_ms;
}

/* Proposes this member's promotion. All other members leave the in-sync set, because they may
 * have writes that this one lacks. They return once they are repaired. */
static bool propose_promotion(struct group *g, enum topo_cause cause)
{
    assert(g->orders.role == GROUP_FENCED && g->next.role == GROUP_FENCED);
    assert(cause != NO_CAUSE && g->heartbeat.stamp_ms == 0);
    struct topo_member drop[TOPOLOGY_MEMBERS_MAX];
    struct topo_promote entry = {.group = g->topo->id,
                                 .epoch = g->topo->epoch,
                                 .to = g->in.me,
                                 .cause = (uint8_t)cause,
                                 .drop = drop,
                                 .fenced = &g->in.me,
                                 .fenced_count = 1,
                                 .log_intact = cause == TOPO_RESTART};
    if (cause == TOPO_RECOVER)
        entry.note =
            bytes_of(g->request.kind == GROUP_TAKEOVER ? "CLUSTER FAILOVER TAKEOVER"
                                                       : "the best member after a restart");
    for (uint32_t i = 0; i < g->topo->members_count && cause < TOPO_RESTART; i++) {
        const struct topo_group_member *m = &g->topo->members[i];
        if (m != self(g) && m->standing == TOPO_IN_SYNC)
            drop[entry.drop_count++] = (struct topo_member){m->node, m->incarnation};
    }
    return group__propose(g, TOPO_PROMOTE, &entry);
}

static void stand(struct group *g, enum topo_cause cause)
{
    assert(cause == TOPO_RECOVER || cause == TOPO_RESTART ||
           g->heartbeat.rating == RATING_IN_MEMORY);
    assert(cause != TOPO_RESTART || g->tenure.peers_count == 0);
    struct tenure *t = &g->tenure;
    g->state = "standing";
    if (!leases_have_ended(g, cause)) return;
    g->next.role = GROUP_FENCED;
    /* Wait until the data plane has stopped replicating (GROUP_FENCED); before that, a full sync
     * could begin and delete this member's data. */
    g->hurry = g->orders.role != GROUP_FENCED || !group__obeyed(g);
    if (g->hurry || !propose_promotion(g, cause)) return;
    t->bound = true;
    t->bound_epoch = g->topo->epoch;
    t->bound_ms = g->in.now_ms;
    t->cause = cause;
    t->was_in_sync = self(g)->standing == TOPO_IN_SYNC;
    if (cause == TOPO_RECOVER)
        log_warning("group", "no member with all writes in memory is left: proposing to go on "
                             "with the data of this node");
    else if (cause == TOPO_FAILOVER)
        log_warning("group",
                    "the lease of primary %s{primary} has ended: proposing this node in its place",
                    topo_id_hex(g->topo->primary).text);
}

/* ---- following the primary */

static void grant(struct group *g, const struct peer *primary)
{
    assert(same_incarnation(primary->who, g->next.primary));
    assert(!g->tenure.bound || !guard(FENCE));
    const struct group_heartbeat *from = primary->heartbeat_is_new ? &primary->heartbeat : &g->sent;
    g->heartbeat.stamp_ms = from->stamp_ms;
    g->heartbeat.lease_ms = from->lease_ms;
    if (!primary->heartbeat_is_new) return;
    g->primary_lease_ms = from->lease_ms;
    g->promised_ms = later(g->promised_ms, g->in.now_ms + grace_ms(from->lease_ms));
}

/* Records the lineage of the primary's data. */
static void note_source(struct group *g, const struct peer *primary)
{
    struct tenure *t = &g->tenure;
    if (t->source.known || primary == NULL || !group__knows_lineage(primary)) return;
    t->source.known = true;
    t->source.recovered = (primary->heartbeat.flags & HEARTBEAT_RECOVERED) != 0;
    t->source.fork = primary->heartbeat.lineage;
}

void group__follow(struct group *g)
{
    assert(!same_incarnation(g->next.primary, g->in.me) && g->next.role == GROUP_FENCED);
    struct tenure *t = &g->tenure;
    const struct peer *primary = group__primary(g);
    g->heartbeat.rating = own_rating(g);
    g->heartbeat.lineage = g->in.report->lineage;
    note_source(g, primary);
    if (!is_primary_node(g, g->in.me.node)) {
        /* A replica need not hold back commands, because the slot map redirects clients to the
         * primary. */
        g->next.service = GROUP_SERVE;
        if (g->in.settings.no_failover || g->in.report->disk_failed || g->in.report->hangs ||
            g->in.stopping ||
            (g->in.report->disk_low && primary != NULL && group__hears(g, primary)))
            g->heartbeat.flags |= HEARTBEAT_NOT_CANDIDATE;
        if (g->in.stopping) g->heartbeat.flags |= HEARTBEAT_STOPS;
    }
    if (!primary_is_gone(g))
        t->gone_ms = 0;
    else if (t->gone_ms == 0)
        t->gone_ms = g->in.now_ms;
    if (has_lost_wal(g) || (g->heartbeat.lineage.flags & LINEAGE_LACKS_IMPORT) != 0)
        g->heartbeat.flags |= HEARTBEAT_NOT_CANDIDATE;
    if (!t->source.known || t->gone_ms != 0) g->heartbeat.flags |= HEARTBEAT_ASKS_LINEAGE;
    if (t->bound && t->bound_epoch != g->topo->epoch) t->bound = false;
    if (t->bound && guard(FENCE)) {
        g->state = "standing";
        (void)propose_promotion(g, t->cause);
        return;
    }
    /* A stopping node that is out of the in-sync set stops replicating. If it re-entered the
     * set, the primary would only have to wait for it. */
    bool stays_out = g->in.stopping && self(g)->standing != TOPO_IN_SYNC;
    if (primary != NULL && !stays_out) g->next.role = GROUP_REPLICA;
    g->state = t->gone_ms != 0 ? "primary-gone" : "following";
    enum topo_cause cause = reason_for_candidacy(g);
    /* Run for promotion only if the Raft log answers, unless the primary's process has ended or
     * this is a handover. Without a Raft majority no member can be promoted, so withholding leases
     * would stop the group for nothing. */
    if (cause != NO_CAUSE && (primary == NULL || cause == TOPO_PLANNED || group__log_answers(g))) {
        /* A handover is quicker than the end of the lease, and loses nothing. */
        if (primary != NULL && (primary->heartbeat.flags & HEARTBEAT_YIELDS) != 0)
            g->heartbeat.flags |= HEARTBEAT_ASKS_HANDOVER;
        stand(g, cause);
        return;
    }
    if (primary != NULL) grant(g, primary);
    if (g->request.kind == GROUP_HANDOVER && group__log_answers(g))
        g->heartbeat.flags |= HEARTBEAT_ASKS_HANDOVER;
}
