/* cluster/membership/health.c: failure detection, on the control thread. Nodes that watch each
 * other exchange status messages. From these a node learns which peers are alive, which nodes
 * lead and vote, and whether its topology is behind. The leader marks a node as down when it and
 * a majority of the live witnesses suspect that node, and no node reports a link with it.
 *
 * A witness, in this file, is a node whose suspicions count. In a small cluster all nodes are
 * witnesses and watch each other. In a large one only the voters are witnesses and watch every
 * node. The others watch the voters and their own group, and rely on the leader's verdict for
 * the rest. */
#include <stdio.h>
#include <stdlib.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/planted.h"

#define STATUS_MS 250u
#define STATUS_MS_LARGE 1000u
#define LOG_HANGS_MS 10000u /* A voter whose disk stalls for this long is replaced. */
/* A node no longer counts as alive after this many periods without a status. */
#define MISSED_MAX 6u

static bool is_large(const struct loop *l)
{
    return cluster_is_large(loop__topology(l));
}

uint64_t health__period_ms(const struct loop *l)
{
    return is_large(l) ? STATUS_MS_LARGE : STATUS_MS;
}

static bool is_recent(const struct loop *l, uint64_t heard_ms)
{
    return l->now_ms - heard_ms < MISSED_MAX * health__period_ms(l);
}

static bool is_marked_down(const struct loop *l, const struct peer *p)
{
    const struct topo_node *node = topology_node_find(loop__topology(l), p->id);
    return node != NULL && node->down;
}

/* ---- Choosing the nodes to watch. */

static bool is_witness(const struct loop *l, struct topo_id node)
{
    return !is_large(l) || health__votes(l, node);
}

static bool is_watched(const struct watched *w, struct topo_id node)
{
    if (w->count == WATCH_ALL) return true;
    for (uint32_t i = 0; i < w->count; i++)
        if (topo_id_equal(w->ids[i], node)) return true;
    return false;
}

bool health__watches(const struct loop *l, struct topo_id node)
{
    return is_watched(&l->watched, node);
}

static struct watched nodes_to_watch(struct loop *l)
{
    if (is_witness(l, ctl_me(l->ctl))) return (struct watched){.count = WATCH_ALL};
    struct watched w = {0};
    const struct topo_group *g = loop__own_group(l);
    for (uint32_t i = 0; i < l->quorum.voters_count; i++)
        w.ids[w.count++] = l->quorum.voters[i].node;
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++)
        if (!is_watched(&w, g->members[i].node)) w.ids[w.count++] = g->members[i].node;
    return w;
}

/* Recomputes the set of watched nodes. A newly watched node was not expected to send statuses,
 * so its silence counts from now. */
static void update_watched(struct loop *l)
{
    struct watched w = nodes_to_watch(l);
    if (memcmp(&w, &l->watched, sizeof w) == 0) return;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        struct peer *p = l->peers.at[i];
        if (!is_watched(&w, p->id) || is_watched(&l->watched, p->id)) continue;
        p->has_status &= is_recent(l, p->heard_ms) && !is_marked_down(l, p);
        p->heard_ms = p->reach.confirmed_ms = l->now_ms;
        p->reach.is_presumed = true;
        p->awaited = l->on_demand && !p->has_link;
    }
    l->watched = w;
    l->status_at_ms = l->now_ms;
}

/* ---- Deciding which nodes are alive. */

bool health__needs_no_link(const struct loop *l, const struct peer *p)
{
    bool spared =
        is_watched(&l->watched, p->id) ? p->awaited && is_recent(l, p->heard_ms) : l->on_demand;
    return spared && p->listed && !is_marked_down(l, p);
}

/* Returns true if all that this node knows of the peer comes from the leader and from gossip. */
static bool is_distant(const struct loop *l, const struct peer *p)
{
    return l->on_demand && !is_watched(&l->watched, p->id);
}

bool health__is_alive(const struct loop *l, const struct peer *p)
{
    if (is_distant(l, p)) return p->listed && !is_marked_down(l, p);
    if (!p->has_status || !peers__is_linked(l, p->id)) return false;
    return is_watched(&l->watched, p->id) ? is_recent(l, p->heard_ms) : !is_marked_down(l, p);
}

static bool is_suspected(const struct loop *l, const struct peer *p)
{
    /* In a large cluster, keep suspecting a node that is marked down and has never sent us a
     * status. Otherwise a new voter would appear to vouch for it. */
    bool overdue = l->now_ms - p->heard_ms >= l->settings.node_timeout_ms ||
                   (!p->has_status && is_large(l) && is_marked_down(l, p));
    return p->listed && overdue && is_watched(&l->watched, p->id) && !health__is_alive(l, p);
}

static int compare_names(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct meta_name));
}

/* Returns how many live witnesses (nodes whose suspicions count) suspect `node`. *alive_out gets
 * the number of live witnesses. This node counts in neither. */
static uint32_t count_reports(const struct loop *l, struct topo_id node, uint32_t *alive_out)
{
    uint32_t reports = 0;
    struct meta_name name = {node};
    bool large = is_large(l);
    *alive_out = 0;
    for (uint32_t i = 0; i < (large ? l->quorum.voters_count : l->peers.count); i++) {
        const struct peer *p = large ? peers__find(l, l->quorum.voters[i].node) : l->peers.at[i];
        if (p == NULL || !p->listed || !health__is_alive(l, p)) continue;
        (*alive_out)++;
        if (p->suspects.len > 0 && bsearch(&name, p->suspects.data, p->suspects.len / sizeof name,
                                           sizeof name, compare_names) != NULL)
            reports++;
    }
    return reports;
}

/* ---- Learning which nodes lead and vote. */

bool health__votes(const struct loop *l, struct topo_id node)
{
    for (uint32_t i = 0; i < l->quorum.voters_count; i++)
        if (topo_id_equal(l->quorum.voters[i].node, node)) return true;
    return false;
}

bool membership_reaches_majority(const struct loop *l)
{
    uint32_t reached = 0;
    for (uint32_t i = 0; i < l->quorum.voters_count; i++) {
        struct topo_id voter = l->quorum.voters[i].node;
        reached +=
            loop__is_me(l, voter) || (peers__is_linked(l, voter) && loop_may_reach(l, voter));
    }
    return 2 * reached > l->quorum.voters_count;
}

static uint32_t voters_up(const struct loop *l)
{
    uint32_t up = 0;
    for (uint32_t i = 0; i < l->quorum.voters_count; i++) {
        const struct peer *p = peers__find(l, l->quorum.voters[i].node);
        up += p != NULL ? health__is_alive(l, p) && !p->log_failed
                        : loop__is_me(l, l->quorum.voters[i].node) && ctl_failure(l->ctl) == NULL;
    }
    return up;
}

/* Returns true if the Raft log would keep its majority without any one node. A new vote counts
 * only once it is committed. */
static bool has_vote_to_spare(const struct loop *l)
{
    uint32_t up = voters_up(l);
    return up > 0 && 2 * (up - 1) > l->quorum.voters_count && (l->quorum.settled || l->votes.spare);
}

/* Records whether this node's role in the Raft log is settled since it started or joined: it votes,
 * or the log has enough voters without it. A cluster of fewer than three nodes has only one
 * voter. */
static void review_votes(struct loop *l)
{
    uint32_t nodes = topology_nodes(loop__topology(l));
    bool votes = health__votes(l, ctl_me(l->ctl));
    l->votes.spare = has_vote_to_spare(l);
    l->votes.taken_up |=
        nodes > 1 && l->quorum.voters_count > 0 &&
        (nodes < 3 ||
         (votes ? l->quorum.settled : l->votes.spare && voters_up(l) == l->quorum.voters_count));
}

void health__take_own_log(struct loop *l)
{
    struct rl_status s;
    ctl_status(l->ctl, &s);
    if (s.state != RL_LEADER || l->parting.stage != PARTING_NONE) {
        if (loop__leads(l) || !is_recent(l, l->quorum.heard_ms))
            l->quorum.leader = l->quorum.via = (struct topo_id){{0}};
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
    if (!is_news) return;
    l->quorum_changed_ms = l->now_ms;
    update_watched(l);
    health__send_status(l, NULL);
}

/* The quality of the link to a node, as a way to the leader. */
enum way { WAY_BAD, WAY_STALLS, WAY_STEADY };

static enum way rate_way(const struct loop *l, struct topo_id node)
{
    const struct peer *p = peers__find(l, node);
    if (p == NULL || reach__state(l, p) != LINK_GOOD) return WAY_BAD;
    return reach__is_steady(l, p) ? WAY_STEADY : WAY_STALLS;
}

static void take_quorum(struct loop *l, const struct peer *from, const struct meta_status *s)
{
    struct quorum *q = &l->quorum;
    bool is_hearsay = !topo_id_is_none(s->leader);
    if ((s->term == 0 || is_hearsay) && topo_id_equal(q->leader, from->id))
        q->leader = q->via = (struct topo_id){{0}};
    if (s->term == 0 || s->term < q->term) return;
    bool has_via = !topo_id_is_none(q->via) && s->term == q->term;
    enum way rating = rate_way(l, from->id), via_rating = has_via ? rate_way(l, q->via) : WAY_BAD;
    if (is_hearsay) {
        bool helps = rating == WAY_STEADY || rating > rate_way(l, s->leader);
        if (!l->reach.wants_leader || loop__is_me(l, s->leader) || !helps || rating < via_rating)
            return;
    }
    /* A leader whose statuses arrive may still not get this node's. */
    if (!is_hearsay && rating == WAY_BAD && has_via) return;
    if (is_hearsay && !has_via) ctl_resend(l->ctl);
    struct topo_id kept_via = via_rating > rating ? q->via : (struct topo_id){{0}};
    *q = (struct quorum){.leader = is_hearsay ? s->leader : from->id,
                         .via = is_hearsay ? from->id : kept_via,
                         .term = s->term,
                         .heard_ms = l->now_ms,
                         .voters_count = s->voters_count,
                         .settled = s->settled};
    for (uint32_t i = 0; i < s->voters_count; i++)
        q->voters[i] = s->voters[i];
}

/* ---- Sending and receiving status messages. */

void health__on_status(struct loop *l, struct peer *from, const union meta_message *m)
{
    const struct meta_status *s = &m->status;
    from->heard_ms = l->now_ms;
    from->has_status = true;
    from->status_due = from->awaited = from->released = false;
    from->raft_id = s->raft_id;
    from->log_failed = s->log_failed;
    from->offset = s->offset;
    from->suspects.len = 0;
    if (s->suspects_count > 0)
        buf_add(&from->suspects, s->suspects, s->suspects_count * sizeof *s->suspects);
    bool lost_leader = s->wants_leader && !from->reach.wants_leader;
    reach__on_status(l, from, s);
    if (!parting__on_status(l, from, s)) return;
    take_quorum(l, from, s);
    observe__note_version(l, from, s->version);
    if ((lost_leader && !l->reach.wants_leader) || reach__answers_at_once(l, from))
        health__send_status(l, from);
}

/* Returns the fields of a status that are the same for all receivers. */
static struct meta_status common_status(struct loop *l)
{
    struct rl_status log;
    ctl_status(l->ctl, &log);
    struct meta_status s = {.raft_id = log.id,
                            .version = topology_version(loop__topology(l)),
                            .offset = l->opts.offset(),
                            .log_failed = log.failure != NULL || log.disk_wait_ms >= LOG_HANGS_MS};
    l->data_is_news |= l->had_data != (s.offset != 0);
    l->had_data = s.offset != 0;
    return s;
}

static void list_suspects(const struct loop *l, struct buf *out)
{
    for (uint32_t i = 0, count = 0; i < l->peers.count && count < META_SUSPECTS_MAX; i++) {
        const struct peer *p = l->peers.at[i];
        if (!is_suspected(l, p)) continue;
        buf_add(out, &(struct meta_name){p->id}, sizeof(struct meta_name));
        count++;
    }
}

/* Adds the fields that depend on the receiver. A peer that has lost the leader is told of it. */
static struct meta_status status_for(const struct loop *l, struct meta_status s,
                                     const struct peer *to)
{
    bool measures = reach__is_understood(l, to);
    if (measures) reach__describe(l, to, &s);
    if (measures) parting__describe(l, to, &s);
    if (!loop__leads(l)) {
        if (!measures || !to->reach.wants_leader || l->reach.wants_leader ||
            topo_id_is_none(l->quorum.leader))
            return s;
        s.leader = l->quorum.leader;
    }
    s.term = l->quorum.term;
    s.voters = l->quorum.voters;
    s.voters_count = l->quorum.voters_count;
    s.settled = l->quorum.settled;
    return s;
}

/* Sends this node's status to the linked nodes in `to`. The list of suspects is sent only between
 * nodes whose suspicions count (witnesses). */
static void send_status(struct loop *l, const struct watched *to, bool is_routine)
{
    struct buf body = {.tag = MEM_CLUSTER}, suspects = {.tag = MEM_CLUSTER};
    struct meta_status common = common_status(l);
    bool all = to->count == WATCH_ALL, witness = is_witness(l, ctl_me(l->ctl)), has_listed = false;
    for (uint32_t i = 0; i < (all ? l->peers.count : to->count); i++) {
        const struct peer *p = all ? l->peers.at[i] : peers__find(l, to->ids[i]);
        if (p == NULL || !loop_link(l, p->id)) continue;
        if (is_routine && reach__answers_at_once(l, p) &&
            l->now_ms - p->heard_ms < health__period_ms(l) * 3 / 2)
            continue;
        struct meta_status s = status_for(l, common, p);
        if (witness && is_witness(l, p->id)) {
            if (!has_listed) list_suspects(l, &suspects);
            has_listed = true;
            s.suspects = (const void *)suspects.data;
            s.suspects_count = (uint32_t)(suspects.len / sizeof *s.suspects);
        }
        body.len = 0;
        if (wire_encode(&meta_status_wire, &s, &body) == RC_OK)
            (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_STATUS, buf_bytes(&body));
    }
    buf_free(&body);
    buf_free(&suspects);
}

void health__send_status(struct loop *l, const struct peer *to)
{
    send_status(l, to != NULL ? &(struct watched){.count = 1, .ids = {to->id}} : &l->watched,
                false);
}

void health__on_link(struct loop *l, struct peer *p)
{
    p->status_due = l->statuses_due = true;
    p->reach.confirmed_ms = l->now_ms;
    p->reach.stamp_us = p->reach.probed_ms = 0;
    health__send_status(l, p);
}

void health__on_ask(struct loop *l, struct peer *from, const union meta_message *m)
{
    (void)m;
    health__send_status(l, from);
}

/* In a large cluster, asks for statuses that would not be sent otherwise. An unwatched node sends
 * just one when its link comes up, and none if it never saw the link go down. A node that is cut
 * off from the leader does not know of new voters, so a voter also asks every node whose status is
 * late. */
static void ask_for_statuses(struct loop *l)
{
    bool witness = is_witness(l, ctl_me(l->ctl));
    if (!l->statuses_due && !witness) return;
    l->statuses_due = false;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        bool late = witness && l->now_ms - p->heard_ms >= 2 * health__period_ms(l);
        if (!(p->status_due || late) || !p->has_link || !loop_link(l, p->id)) continue;
        l->statuses_due = true;
        (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_ASK, BYTES_LIT(""));
    }
}

/* Sends a status to one more node, round-robin, so that every link is used now and then and no
 * replication offset stays stale for ever. Each node starts at its own position in the list, so
 * that they do not all pick the same receiver. */
static void send_status_in_turn(struct loop *l)
{
    bool found;
    if (l->peers.count == 0) return;
    uint32_t place = topology__node_place(loop__topology(l), ctl_me(l->ctl), &found);
    const struct peer *p = l->peers.at[(place + l->rotation++) % l->peers.count];
    if (!is_watched(&l->watched, p->id)) health__send_status(l, p);
}

/* Sends the periodic statuses. CLUSTER SLOTS lists a replica only if it has data, so all nodes
 * are notified when this node gains or loses its data. Where links are opened on demand, gossip
 * carries the offsets instead. */
static void send_statuses(struct loop *l)
{
    bool to_all = l->data_is_news && !l->on_demand;
    l->data_is_news = false;
    send_status(l, to_all ? &(struct watched){.count = WATCH_ALL} : &l->watched, !to_all);
    if (!l->on_demand) send_status_in_turn(l);
}

/* ---- Marking nodes as down or up, on the leader. */

static bool should_be_down(const struct loop *l, const struct topo_node *node)
{
    const struct peer *p = peers__find(l, node->info.id);
    if (p == NULL || health__is_alive(l, p)) return false;
    /* A primary that some node reaches keeps its lease, or hands over by itself. Marking it would
     * only make all groups refuse their clients. */
    if (reach__is_vouched_for(l, p) && !planted(TWO_VERDICTS)) return false;
    /* After a change of voters, give the new ones time to report. Until then they would appear to
     * suspect no node. */
    bool witnesses_are_new =
        is_large(l) && l->now_ms - l->quorum_changed_ms < 2 * health__period_ms(l);
    if (witnesses_are_new || !is_suspected(l, p)) return node->down;
    uint32_t alive, reports = count_reports(l, p->id, &alive);
    return 2 * (reports + 1) > alive + 1;
}

static void check_nodes(struct loop *l)
{
    const struct topology *t = loop__topology(l);
    for (uint32_t i = 0; i < l->verdicts_count; i++)
        if (l->verdicts[i].busy) return;
    l->verdicts_count = 0;
    for (uint32_t i = 0; i < topology_nodes(t) && l->verdicts_count < LOOP_VERDICTS_MAX; i++) {
        const struct topo_node *node = topology_node_at(t, i);
        struct topo_node_health health = {.node = node->info.id,
                                          .incarnation = node->info.incarnation,
                                          .down = should_be_down(l, node)};
        if (health.down == node->down) continue;
        if (!loop__propose(l, &l->verdicts[l->verdicts_count], TOPO_NODE_HEALTH, &health)) return;
        l->verdicts_count++;
    }
}

/* Discounts the time during which this process was paused. The peers were not silent then; this
 * node was not listening. */
static void discount_pause(struct loop *l)
{
    uint64_t since_ms = l->health_tick_ms, gap = l->now_ms - since_ms;
    l->health_tick_ms = l->now_ms;
    for (uint32_t i = 0; i < l->peers.count && gap > STATUS_MS; i++) {
        struct peer *p = l->peers.at[i];
        if (p->heard_ms <= since_ms) p->heard_ms += gap;
        reach__excuse(l, p, since_ms, gap);
    }
}

void health__tick(struct loop *l)
{
    discount_pause(l);
    health__take_own_log(l);
    update_watched(l);
    review_votes(l);
    links__choose_mode(l);
    if (loop__leads(l)) check_nodes(l);
    if (l->now_ms < l->status_at_ms) return;
    l->status_at_ms = l->now_ms + health__period_ms(l);
    send_statuses(l);
    if (is_large(l)) ask_for_statuses(l);
}

/* ---- Access to the vitals that gossip spreads. */

void membership_offer_vitals(struct loop *l, const struct node_vitals *vitals)
{
    struct node_vitals v = *vitals;
    reach__add_vitals(l, &v);
    gossip_offer(l->gossip, loop__topology(l), l->now_ms, v);
}

struct sighting membership_sighting(const struct loop *l, struct topo_id node)
{
    const struct peer *p = peers__find(l, node);
    struct sighting s = {.alive = p != NULL ? health__is_alive(l, p) : loop__is_me(l, node),
                         .vitals = gossip_vitals(l->gossip, node)};
    if (p != NULL && !s.alive && is_watched(&l->watched, node))
        s.silent_ms = l->now_ms - p->heard_ms;
    return s;
}

bool membership_hears_most_primaries(const struct loop *l)
{
    const struct topology *t = loop__topology(l);
    uint32_t primaries = 0, heard = 0;
    for (uint32_t i = 0; i < topology_groups(t); i++) {
        const struct topo_group *g = topology_group_at(t, i);
        const struct peer *p = peers__find(l, g->primary);
        if (g->slots_count == 0) continue;
        primaries++;
        heard += p != NULL ? is_watched(&l->watched, p->id) && health__is_alive(l, p)
                           : loop__is_me(l, g->primary);
    }
    return heard > primaries / 2;
}

struct place health__place(const struct loop *l, struct topo_id id)
{
    const struct topo_node *node = topology_node_find(loop__topology(l), id);
    return node != NULL ? place_of(&node->info, gossip_vitals(l->gossip, id)) : (struct place){0};
}

/* ---- for CLUSTER NODES and INFO */

struct cluster_peer membership_peer(const struct loop *l, struct topo_id node)
{
    if (loop__is_me(l, node))
        return (struct cluster_peer){.connected = true, .offset = l->opts.offset()};
    const struct peer *p = peers__find(l, node);
    if (p == NULL) return (struct cluster_peer){0};
    uint32_t alive;
    bool silent = !health__is_alive(l, p), distant = is_distant(l, p);
    /* For a node that this one does not watch, each status from the leader counts as a sign of
     * life. */
    uint64_t age_ms = l->now_ms - (distant && !silent ? l->quorum.heard_ms : p->heard_ms);
    int64_t heard_ms = clock_wall_us(l->opts.ctl.clock) / 1000 - (int64_t)age_ms;
    const struct node_vitals *vitals =
        distant || p->awaited ? gossip_vitals(l->gossip, node) : NULL;
    /* An idle link to a failed node still looks open. */
    bool stale_link = silent && !is_watched(&l->watched, node);
    return (struct cluster_peer){.ping_ms = silent ? heard_ms : 0,
                                 .pong_ms = p->has_status || distant ? heard_ms : 0,
                                 .connected = loop_may_reach(l, node) && !stale_link,
                                 .suspected = is_suspected(l, p),
                                 .reports = silent ? count_reports(l, node, &alive) : 0,
                                 .offset = vitals != NULL ? vitals->offset : p->offset};
}

void membership_control(const struct loop *l, struct cluster_control *out)
{
    struct rl_status s;
    ctl_status(l->ctl, &s);
    /* Prefer the leader's list of voters: a node that lost its vote while it was away still has
     * one in its own log. */
    bool knows_voters = l->quorum.voters_count > 0,
         votes = knows_voters && health__votes(l, ctl_me(l->ctl));
    for (uint32_t i = 0; i < s.members.count && !knows_voters; i++)
        if (s.members.at[i].id == s.id) votes = s.members.at[i].role == RL_VOTER;
    *out = (struct cluster_control){
        .raft_role = votes || s.state == RL_STOPPED ? rl_state_name(s.state) : "observer",
        .raft_leader = l->quorum.leader,
        .raft_term = votes ? s.term : l->quorum.term,
        .raft_commit = s.commit_index,
        .raft_applied = s.applied_index,
        .raft_snapshot = s.snapshot_index,
        .raft_voters_up = voters_up(l),
        .raft_vote_to_spare = has_vote_to_spare(l),
        .awaits_vote = !l->votes.taken_up && topology_nodes(loop__topology(l)) >= 3,
        .raft_members = knows_voters ? l->quorum.voters_count : s.members.count};
    if (s.failure != NULL)
        (void)snprintf(out->raft_failure, sizeof out->raft_failure, "%s", s.failure);
}
