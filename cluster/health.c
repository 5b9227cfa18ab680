/* Every node sends every other its status a few times a second. From them a node learns who is alive, who leads and
 * votes, and whether it is behind. The leader marks a node as down when it and most nodes that it hears suspect it. */
#include <stdio.h>
#include <stdlib.h>

#include "cluster/loop_priv.h"
#include "shard/base/log.h"

#define STATUS_MS 250u
#define STATUS_MS_PER_NODE 5u /* in a large cluster: at most 200 messages a second from each node */
#define MISSED_MAX 6u /* periods without a status, after which a node does not count as alive */

static uint64_t period_ms(const struct loop *l)
{
    uint64_t by_size = (uint64_t)topology_nodes(loop__topology(l)) * STATUS_MS_PER_NODE;
    return by_size > STATUS_MS ? by_size : STATUS_MS;
}

static bool is_recent(const struct loop *l, uint64_t heard_ms)
{
    return l->now_ms - heard_ms < MISSED_MAX * period_ms(l);
}

bool health__is_alive(const struct loop *l, const struct peer *p)
{
    return p->has_status && is_recent(l, p->heard_ms) && peers__is_linked(l, p->id);
}

static bool is_suspected(const struct loop *l, const struct peer *p)
{
    return p->listed && l->now_ms - p->heard_ms >= l->settings.node_timeout_ms &&
           !health__is_alive(l, p);
}

static int compare_names(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct meta_name));
}

/* Of the nodes that are alive, how many suspect that one. */
static uint32_t count_reports(const struct loop *l, struct topo_id node, uint32_t *alive_out)
{
    uint32_t reports = 0;
    struct meta_name name = {node};
    *alive_out = 0;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        if (!p->listed || !health__is_alive(l, p)) continue;
        (*alive_out)++;
        if (p->suspects.len > 0 && bsearch(&name, p->suspects.data, p->suspects.len / sizeof name,
                                           sizeof name, compare_names) != NULL)
            reports++;
    }
    return reports;
}

/* ---- who leads and votes */

bool health__votes(const struct loop *l, struct topo_id node)
{
    for (uint32_t i = 0; i < l->quorum.voters_count; i++)
        if (topo_id_equal(l->quorum.voters[i].node, node)) return true;
    return false;
}

void health__take_own_log(struct loop *l)
{
    struct rl_status s;
    ctl_status(l->ctl, &s);
    if (s.state != RL_LEADER) {
        if (loop__leads(l) || !is_recent(l, l->quorum.heard_ms))
            l->quorum.leader = (struct topo_id){{0}};
        return;
    }
    struct quorum q = {.leader = ctl_me(l->ctl),
                       .term = s.term,
                       .heard_ms = l->now_ms,
                       .settled = !s.members_pending && !l->voter_changing};
    for (uint32_t i = 0; i < s.members.count; i++) {
        const struct rl_member *m = &s.members.at[i];
        const struct peer *p = peers__by_raft_id(l, m->id);
        if (m->role != RL_VOTER)
            q.settled = false;
        else
            q.voters[q.voters_count++].node = m->id == s.id ? q.leader
                                              : p != NULL   ? p->id
                                                            : (struct topo_id){{0}};
    }
    bool is_news = !loop__leads(l) || q.settled != l->quorum.settled ||
                   q.voters_count != l->quorum.voters_count;
    l->quorum = q;
    if (is_news) health__send_status(l, NULL);
}

static void take_quorum(struct loop *l, const struct peer *from, const struct meta_status *s)
{
    struct quorum *q = &l->quorum;
    if (s->term == 0 && topo_id_equal(q->leader, from->id)) q->leader = (struct topo_id){{0}};
    if (s->term == 0 || s->term < q->term) return;
    *q = (struct quorum){.leader = from->id,
                         .term = s->term,
                         .heard_ms = l->now_ms,
                         .voters_count = s->voters_count,
                         .settled = s->settled};
    for (uint32_t i = 0; i < s->voters_count; i++)
        q->voters[i] = s->voters[i];
}

/* ---- the status */

void health__on_status(struct loop *l, struct peer *from, const union meta_message *m)
{
    const struct meta_status *s = &m->status;
    from->heard_ms = l->now_ms;
    from->has_status = true;
    from->raft_id = s->raft_id;
    from->log_failed = s->log_failed;
    from->offset = s->offset;
    from->suspects.len = 0;
    if (s->suspects_count > 0)
        buf_add(&from->suspects, s->suspects, s->suspects_count * sizeof *s->suspects);
    take_quorum(l, from, s);
    observe__note_version(l, from, s->version);
}

static void encode_status(const struct loop *l, struct buf *out)
{
    struct meta_name *suspects = mem_alloc(MEM_CLUSTER, l->peers.count * sizeof *suspects);
    struct rl_status log;
    ctl_status(l->ctl, &log);
    struct meta_status s = {.raft_id = log.id,
                            .version = topology_version(loop__topology(l)),
                            .offset = l->opts.offset(),
                            .suspects = suspects,
                            .log_failed = log.failure != NULL};
    for (uint32_t i = 0; i < l->peers.count && s.suspects_count < META_SUSPECTS_MAX; i++) {
        const struct peer *p = l->peers.at[i];
        if (is_suspected(l, p)) suspects[s.suspects_count++].node = p->id;
    }
    if (loop__leads(l)) {
        s.term = l->quorum.term;
        s.voters = l->quorum.voters;
        s.voters_count = l->quorum.voters_count;
        s.settled = l->quorum.settled;
    }
    if (wire_encode(&meta_status_wire, &s, out) != RC_OK) out->len = 0;
    mem_free(MEM_CLUSTER, suspects, l->peers.count * sizeof *suspects);
}

void health__send_status(struct loop *l, const struct peer *to)
{
    struct buf body;
    if (l->peers.count == 0) return;
    buf_init(&body, MEM_CLUSTER);
    encode_status(l, &body);
    for (uint32_t i = 0; i < l->peers.count && body.len > 0; i++) {
        const struct peer *p = l->peers.at[i];
        if ((to == NULL || to == p) && peers__is_linked(l, p->id))
            (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_STATUS, buf_bytes(&body));
    }
    buf_free(&body);
}

/* ---- the leader's verdict */

static bool should_be_down(const struct loop *l, const struct topo_node *node)
{
    const struct peer *p = peers__find(l, node->info.id);
    if (p == NULL || health__is_alive(l, p)) return false;
    if (!is_suspected(l, p)) return node->down;
    uint32_t alive, reports = count_reports(l, p->id, &alive);
    return 2 * (reports + 1) > alive + 1;
}

static void judge_nodes(struct loop *l)
{
    const struct topology *t = loop__topology(l);
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        const struct topo_node *node = topology_node_at(t, i);
        struct topo_node_health health = {.node = node->info.id,
                                          .incarnation = node->info.incarnation,
                                          .down = should_be_down(l, node)};
        if (health.down == node->down) continue;
        if (loop__propose(l, &l->health, TOPO_NODE_HEALTH, &health))
            log_notice("cluster", "node %s %s", topo_id_hex(health.node).text,
                       health.down ? "has failed" : "is back");
        return;
    }
}

/* While this process was stopped the others were not silent: it did not listen. */
static void discount_pause(struct loop *l)
{
    uint64_t since_ms = l->health_tick_ms, gap = l->now_ms - since_ms;
    l->health_tick_ms = l->now_ms;
    for (uint32_t i = 0; i < l->peers.count && gap > STATUS_MS; i++) {
        struct peer *p = l->peers.at[i];
        if (p->heard_ms <= since_ms) p->heard_ms += gap;
    }
}

void health__tick(struct loop *l)
{
    discount_pause(l);
    health__take_own_log(l);
    if (loop__leads(l)) judge_nodes(l);
    if (l->now_ms < l->status_at_ms) return;
    l->status_at_ms = l->now_ms + period_ms(l);
    health__send_status(l, NULL);
}

/* ---- for CLUSTER NODES and INFO */

struct cluster_peer membership_peer(const struct loop *l, struct topo_id node)
{
    if (loop__is_me(l, node))
        return (struct cluster_peer){.connected = true, .offset = l->opts.offset()};
    const struct peer *p = peers__find(l, node);
    if (p == NULL) return (struct cluster_peer){0};
    uint32_t alive;
    int64_t heard_ms = clock_wall_us(l->opts.ctl.clock) / 1000 - (int64_t)(l->now_ms - p->heard_ms);
    bool silent = !health__is_alive(l, p);
    return (struct cluster_peer){.ping_ms = silent ? heard_ms : 0,
                                 .pong_ms = p->has_status ? heard_ms : 0,
                                 .connected = peers__is_linked(l, node),
                                 .suspected = is_suspected(l, p),
                                 .reports = silent ? count_reports(l, node, &alive) : 0,
                                 .offset = p->offset};
}

void membership_control(const struct loop *l, struct cluster_control *out)
{
    struct rl_status s;
    ctl_status(l->ctl, &s);
    /* The log of a node that lost its vote while it was away still says that it has one. */
    bool told = l->quorum.voters_count > 0, votes = told && health__votes(l, ctl_me(l->ctl));
    for (uint32_t i = 0; i < s.members.count && !told; i++)
        if (s.members.at[i].id == s.id) votes = s.members.at[i].role == RL_VOTER;
    *out = (struct cluster_control){
        .raft_role = votes || s.state == RL_STOPPED ? rl_state_name(s.state) : "observer",
        .raft_leader = l->quorum.leader,
        .raft_term = votes ? s.term : l->quorum.term,
        .raft_commit = s.commit_index,
        .raft_applied = s.applied_index,
        .raft_snapshot = s.snapshot_index,
        .raft_members = told ? l->quorum.voters_count : s.members.count};
    if (s.failure != NULL)
        (void)snprintf(out->raft_failure, sizeof out->raft_failure, "%s", s.failure);
}
