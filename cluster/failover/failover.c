/* cluster/failover/failover.c: the step that every member of a group runs, on the control
 * thread. It reads its role from the topology, lets primary.c or replica.c decide, and passes on
 * what has changed. Each step decides afresh from the current state, so anything that was lost
 * or refused is simply done again. */
#include "cluster/failover/failover_priv.h"

#include <inttypes.h>

#include "shard/base/log.h"

/* A gap between two steps of more than this many tenths of the lease time means that this process
 * was paused. */
#define PAUSE_TENTHS 4u
/* The interval between probes of the Raft log, in tenths of the lease time. */
#define PROBE_TENTHS 3u
/* While the primary cannot serve, commands are held back for this many tenths of the lease time,
 * and then refused. */
#define HOLD_TENTHS 20u
#define REQUEST_TENTHS 50u /* A CLUSTER FAILOVER fails after this many tenths of the lease time. */
/* The longest heartbeat interval, since other members may still use a shorter lease time. */
#define HEARTBEAT_MS_MAX 100u
#define RETRY_MS 100u /* The shortest time between two proposals of the same type. */

#ifdef MOON_TEST
uint32_t group_guards_off;
#endif

struct group *group_new(const struct group_outputs *outputs)
{
    struct group *g = mem_zalloc(MEM_CLUSTER, sizeof *g);
    g->out = *outputs;
    g->state = "starting";
    return g;
}

void group_free(struct group *g)
{
    mem_free(MEM_CLUSTER, g, sizeof *g);
}

/* ---- Tracking the members of the group. */

static const struct topo_group_member *find_member(const struct topo_group *topo,
                                                   struct topo_id node)
{
    for (uint32_t i = 0; i < topo->members_count; i++)
        if (topo_id_equal(topo->members[i].node, node)) return &topo->members[i];
    return NULL;
}

const struct topo_group_member *group__member(const struct group *g, struct topo_id node)
{
    assert(find_member(g->topo, node) != NULL);
    return find_member(g->topo, node);
}

struct peer *group__peer(struct group *g, struct topo_id node)
{
    for (uint32_t i = 0; i < g->tenure.peers_count; i++)
        if (topo_id_equal(g->tenure.peers[i].who.node, node)) return &g->tenure.peers[i];
    return NULL;
}

struct peer *group__primary(struct group *g)
{
    struct peer *p = group__peer(g, g->next.primary.node);
    return p != NULL && same_incarnation(p->who, g->next.primary) ? p : NULL;
}

uint64_t group__since(const struct group *g, uint64_t then_ms)
{
    assert(then_ms <= g->in.now_ms);
    return g->in.now_ms - later(then_ms, later(g->awake_ms, g->tenure.began_ms));
}

bool group__hears(const struct group *g, const struct peer *p)
{
    assert(p->heard_ms <= g->in.now_ms);
    return p->heard_ms != 0 && g->in.now_ms - p->heard_ms <= tenths(g, SUSPECT_TENTHS);
}

bool group__knows_lineage(const struct peer *p)
{
    return p->heard_ms != 0 && p->heartbeat.has_lineage;
}

static struct topo_member present_incarnation(const struct group *g, struct topo_id node)
{
    const struct topo_node *n = topology_node_find(g->in.topology, node);
    return (struct topo_member){node, n != NULL ? n->info.incarnation : 0};
}

/* Brings the peers in line with the topology. What was heard from a node is discarded when it
 * has restarted. */
static void update_peers(struct group *g)
{
    struct tenure *t = &g->tenure;
    for (uint32_t i = t->peers_count; i-- > 0;) {
        struct topo_member who = t->peers[i].who;
        if (find_member(g->topo, who.node) == NULL ||
            !same_incarnation(who, present_incarnation(g, who.node)))
            t->peers[i] = t->peers[--t->peers_count];
    }
    for (uint32_t i = 0; i < g->topo->members_count; i++) {
        struct topo_id node = g->topo->members[i].node;
        if (topo_id_equal(node, g->in.me.node)) continue;
        struct peer *p = group__peer(g, node);
        if (p == NULL)
            t->peers[t->peers_count++] = (struct peer){.who = present_incarnation(g, node)};
        else if (p->heartbeat_is_new)
            p->heard_ms = g->in.now_ms;
    }
    assert(t->peers_count + 1 == g->topo->members_count);
}

/* ---- Sending and receiving heartbeats. */

static void count_lost(struct group *g, struct group_position other)
{
    if (g->promoted_at.offset > 0 && other.history == g->promoted_at.history &&
        other.offset > g->promoted_at.offset)
        g->lost_bytes = later(g->lost_bytes, other.offset - g->promoted_at.offset);
}

void group_receive(struct group *g, struct topo_id from, const struct group_heartbeat *heartbeat)
{
    struct peer *p = group__peer(g, from);
    if (p == NULL || !topo_id_equal(heartbeat->group, g->orders.group)) return;
    count_lost(g, heartbeat->position);
    if (heartbeat->history != g->orders.history || heartbeat->incarnation != p->who.incarnation)
        return;
    p->heartbeat = *heartbeat;
    if (!heartbeat->has_lineage)
        p->heartbeat.lineage = (struct lineage){.flags = LINEAGE_SUM,
                                                .history = heartbeat->position.history,
                                                .flows = 1,
                                                .offset = {heartbeat->position.offset}};
    p->heartbeat_is_new = true;
}

static void send_heartbeat(struct group *g, struct peer *to)
{
    to->sent_ms = g->in.now_ms;
    struct group_heartbeat h = g->heartbeat;
    /* Send our lineage (the origin of our data) to a member that asks for it. A member that we have
     * not heard from yet would ask, so send it at once and save the round trip. */
    h.has_lineage = to->heard_ms == 0 || (to->heartbeat.flags & HEARTBEAT_ASKS_LINEAGE) != 0;
    g->out.send(g->out.ctx, to->who.node, &h);
}

static void send_heartbeats(struct group *g)
{
    assert(g->heartbeat.history == g->orders.history && g->heartbeat.epoch == g->orders.epoch);
    const struct group_heartbeat *b = &g->heartbeat, *sent = &g->sent;
    bool news = b->history != sent->history || b->epoch != sent->epoch || b->flags != sent->flags ||
                b->rating != sent->rating || !topo_id_equal(b->successor, sent->successor);
    uint64_t interval_ms = tenths(g, 1) < HEARTBEAT_MS_MAX ? tenths(g, 1) : HEARTBEAT_MS_MAX;
    bool due = news || g->in.now_ms - g->sent_ms >= interval_ms;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        struct peer *p = &g->tenure.peers[i];
        /* A replica answers the primary's heartbeat at once. The primary does the same for a
         * replica that has not granted it a lease yet. */
        bool is_primary = same_incarnation(p->who, g->orders.primary);
        bool answer = g->orders.role == GROUP_PRIMARY ? p->granted_ms == 0
                                                      : b->stamp_ms != sent->stamp_ms && is_primary;
        /* While the replica has heartbeats to answer, the primary needs no others. */
        bool has_answered = is_primary && !news && b->stamp_ms != 0 &&
                            g->in.now_ms - p->sent_ms < interval_ms * 3 / 2;
        if ((due && !has_answered) || (p->heartbeat_is_new && answer)) send_heartbeat(g, p);
        p->heartbeat_is_new = false;
    }
    g->sent = *b;
    if (due) g->sent_ms = g->in.now_ms;
}

/* ---- Proposing entries, and probing whether the Raft log answers. */

bool group__propose(struct group *g, uint32_t type, const void *body)
{
    if (g->log.busy || (type == g->log.type && g->in.now_ms - g->log.asked_ms < RETRY_MS))
        return false;
    g->log.type = type;
    g->log.asked_ms = g->in.now_ms;
    g->log.busy = g->out.propose(g->out.ctx, type, body);
    return g->log.busy;
}

void group_proposed(struct group *g, bool decided)
{
    assert(g->log.busy);
    g->log.busy = false;
    g->log.answered = decided;
    if (decided) g->log.confirmed_ms = g->log.asked_ms;
}

static bool log_answered_within(const struct group *g, uint64_t ms)
{
    return g->log.answered_ms != 0 && g->in.now_ms - g->log.answered_ms <= ms;
}

bool group__log_answers(struct group *g)
{
    /* The probe is an entry that is always refused, because epochs only rise. It needs a
     * majority but changes nothing. */
    struct topo_group_epoch probe = {.group = g->topo->id, .epoch = 0};
    if (!log_answered_within(g, tenths(g, PROBE_TENTHS)))
        (void)group__propose(g, TOPO_GROUP_EPOCH, &probe);
    return log_answered_within(g, tenths(g, 10));
}

/* ---- Passing orders (orders.h) to the data plane. */

bool group__obeyed(const struct group *g)
{
    assert(g->in.report->serial <= g->orders.serial);
    return g->in.report->serial == g->orders.serial;
}

static bool same_orders(const struct group_orders *a, const struct group_orders *b)
{
    if (a->role != b->role || a->service != b->service || !topo_id_equal(a->group, b->group) ||
        a->epoch != b->epoch || a->history != b->history || a->mode != b->mode ||
        !same_incarnation(a->me, b->me) || !same_incarnation(a->primary, b->primary) ||
        a->source.known != b->source.known || a->too_few != b->too_few ||
        a->replicas_count != b->replicas_count)
        return false;
    for (uint32_t i = 0; i < a->replicas_count; i++)
        if (!same_incarnation(a->replicas[i].who, b->replicas[i].who) ||
            a->replicas[i].awaited != b->replicas[i].awaited)
            return false;
    return true;
}

/* Turns a long GROUP_HOLD into GROUP_REFUSE. Clients thus see no error for a short interruption,
 * but do not hang in a long one. A lease that arrives just before its end, as over a very slow
 * link, does not end the interruption. */
static void limit_hold(struct group *g)
{
    uint64_t *since = &g->tenure.unserved_ms;
    if (g->next.service == GROUP_SERVE) {
        if (g->next.role != GROUP_PRIMARY || g->next_lease_ms > g->in.now_ms + tenths(g, 1))
            *since = 0;
    } else if (*since == 0) {
        *since = g->in.now_ms;
    } else if (g->in.now_ms - *since > tenths(g, HOLD_TENTHS)) {
        g->next.service = GROUP_REFUSE;
    }
    if (g->next.service == GROUP_REFUSE && g->orders.service != GROUP_REFUSE)
        log_warning("group",
                    "this primary answers CLUSTERDOWN (%s); CLUSTER GROUP INFO shows the members "
                    "that it waits for",
                    g->state);
}

static void give_orders(struct group *g)
{
    assert(g->next.role == GROUP_PRIMARY || (g->next_lease_ms == 0 && g->next.replicas_count == 0));
    assert(g->next.role != GROUP_PRIMARY || !g->tenure.bound || !guard(FENCE));
    assert(g->next.role != GROUP_REPLICA || !topo_id_equal(g->next.primary.node, g->in.me.node));
    limit_hold(g);
    if (g->next_lease_ms != g->lease_until_ms) g->out.set_lease(g->out.ctx, g->next_lease_ms);
    g->lease_until_ms = g->next_lease_ms;
    if (g->orders.serial > 0 && same_orders(&g->next, &g->orders)) return;
    g->next.serial = g->orders.serial + 1;
    g->orders = g->next;
    g->out.obey(g->out.ctx, &g->orders);
}

/* ---- CLUSTER FAILOVER */

void group_request(struct group *g, enum group_request request)
{
    assert(request != GROUP_NO_REQUEST);
    g->request.kind = request;
    g->request.since_ms = 0;
    g->request.error = NULL;
}

static void watch_request(struct group *g, bool active)
{
    if (g->request.kind == GROUP_NO_REQUEST) return;
    assert(g->request.error == NULL);
    if (g->request.since_ms == 0) g->request.since_ms = g->in.now_ms;
    if (g->next.role != GROUP_PRIMARY) {
        if (g->in.now_ms - g->request.since_ms < tenths(g, REQUEST_TENTHS)) return;
        if (g->tenure.bound)
            g->request.error = "NOQUORUM The Raft log has not decided the promotion; it may still "
                               "do so. See CLUSTER GROUP INFO";
        else if (!active || (g->log.busy && !log_answered_within(g, tenths(g, 10))))
            g->request.error = "NOQUORUM This node cannot reach a majority of the Raft voters, so "
                               "no replica can be promoted. Bring them back first";
        else
            g->request.error = group__request_obstacle(g);
    }
    g->request.kind = GROUP_NO_REQUEST;
}

/* ---- One step of the state machine. */

static void begin_tenure(struct group *g)
{
    const struct tenure *old = &g->tenure;
    uint64_t opens_ms = 0;
    struct lineage_source source = {.known = true, .fork = g->in.report->lineage};
    if (old->bound && same_incarnation(g->next.primary, g->in.me)) {
        /* If this member was not in sync, the previous primary relied on a lease from the Raft
         * log rather than from this member. That lease can no longer be renewed; wait until it
         * has expired. */
        if (!old->was_in_sync && guard(ELIGIBLE_WAITS))
            opens_ms = g->in.now_ms + grace_ms(later(g->primary_lease_ms, tenths(g, 10)));
        source.recovered = old->cause >= TOPO_RESTART;
        g->promoted_at = g->in.report->position;
        g->lost_bytes = 0;
        for (uint32_t i = 0; i < old->peers_count; i++)
            count_lost(g, old->peers[i].heartbeat.position);
    }
    if (g->topo->members_count > 1)
        log_notice("group", "%s{primary} is the primary in epoch %" PRIu64 "{epoch}",
                   same_incarnation(g->next.primary, g->in.me) ? "this node"
                                                               : topo_id_hex(g->topo->primary).text,
                   g->topo->epoch);
    if (old->yielded) group__has_yielded(g);
    memset(&g->tenure, 0, sizeof g->tenure);
    g->tenure.began_ms = g->in.now_ms;
    g->tenure.opens_ms = opens_ms;
    if (same_incarnation(g->next.primary, g->in.me)) g->tenure.source = source;
    g->sent.stamp_ms = 0;
}

static void take_part(struct group *g)
{
    const struct topo_group *topo = g->topo;
    struct group_orders *o = &g->next;
    o->cluster = topology_cluster_id(g->in.topology);
    o->group = topo->id;
    o->epoch = topo->epoch;
    o->history = topo->history;
    o->mode = (enum topo_mode)topo->mode;
    o->has_slots = topo->slots_count > 0;
    o->primary = (struct topo_member){topo->primary, group__member(g, topo->primary)->incarnation};
    if (!topo_id_equal(o->group, g->orders.group) || o->history != g->orders.history ||
        !same_incarnation(o->me, g->orders.me))
        begin_tenure(g);
    update_peers(g);
    g->heartbeat =
        (struct group_heartbeat){.group = topo->id,
                                 .history = topo->history,
                                 .epoch = topo->epoch,
                                 .incarnation = g->in.me.incarnation,
                                 .flags = g->in.report->disk_failed ? HEARTBEAT_DISK_FAILED : 0,
                                 .position = g->in.report->position};
    group__review_fitness(g);
    if (same_incarnation(o->primary, g->in.me))
        group__lead(g);
    else
        group__follow(g);
    o->source = g->tenure.source;
}

static const struct topo_group *find_group(const struct group *g)
{
    const struct topo_group *last = topology_group_find(g->in.topology, g->orders.group);
    if (last != NULL && find_member(last, g->in.me.node) != NULL) return last;
    /* This is slow: it walks all groups. */
    return topology_group_of(g->in.topology, g->in.me.node);
}

bool group_step(struct group *g, const struct group_inputs *in)
{
    assert(in->now_ms > 0 && in->now_ms >= g->in.now_ms);
    assert(in->report->replicas_count <= TOPOLOGY_MEMBERS_MAX);
    if (g->started_ms == 0) g->started_ms = in->now_ms;
    if (in->now_ms - g->in.now_ms > tenths(g, PAUSE_TENTHS)) g->awake_ms = in->now_ms;
    if (g->log.answered) g->log.answered_ms = in->now_ms;
    g->log.answered = g->hurry = g->has_best_copy = g->needs_voters = false;
    g->recovery = RECOVERY_NONE;
    g->step_ms = in->now_ms - g->in.now_ms;
    g->in = *in;
    g->topo = find_group(g);
    g->next = (struct group_orders){
        .role = GROUP_FENCED, .service = GROUP_HOLD, .mode = TOPO_ASYNC, .me = in->me};
    g->next_lease_ms = 0;
    g->state = "starting";
    bool active = g->topo != NULL && same_incarnation(in->me, present_incarnation(g, in->me.node));
    if (active) take_part(g);
    watch_request(g, active);
    give_orders(g);
    /* Send no heartbeat before the data plane has reported its position. It would claim that this
     * member has no data, and a member with less could be promoted. */
    if (active && group__has_reported(g)) send_heartbeats(g);
    return g->hurry;
}

struct group_status group_status(const struct group *g)
{
    bool due = g->tenure.bound && g->in.now_ms - g->tenure.bound_ms < tenths(g, 10);
    return (struct group_status){.orders = &g->orders,
                                 .state = g->state,
                                 .lease_until_ms = g->lease_until_ms,
                                 .successor = g->tenure.successor,
                                 .promotion_due = due,
                                 .is_fit = (g->heartbeat.flags & HEARTBEAT_FIT) != 0,
                                 .needs_voters = g->needs_voters,
                                 .recovery = g->recovery,
                                 .has_best_copy = g->has_best_copy,
                                 .request_pending = g->request.kind != GROUP_NO_REQUEST,
                                 .request_error = g->request.error,
                                 .lost_bytes = g->lost_bytes};
}
