/* cluster/membership/reach.c: measures this node's links, on the control thread. Failover, the
 * leader's verdicts and the one address all judge by these measurements, so they agree.
 *
 * Each status carries the sender's clock and echoes the receiver's. That shows whether a link works
 * in both directions, and gives its round trip time without a message of its own. Time in which
 * either process was paused is left out: that is the node's fault, and not the link's.
 * cluster/failover/DESIGN.md gives the reasons. */
#include <stdlib.h>

#include "cluster/control/loop_priv.h"

#define MEASURING_VERSION 4u /* The version of the bus whose statuses measure links. */
#define REVIEW_MS 100u
/* A lossy link must not pass all probes by luck before a silent member is expelled. */
#define PROBE_EVERY_MS 50u
/* A link that nobody watches is probed for this long after it was last needed. */
#define NEEDED_MS 60000u
/* A round trip is late if it takes more than the lease time divided by this. */
#define LATE_PER_LEASE 4u
/* A link becomes slow when reach.late_answers has risen to this, and good when it is back at 0. */
#define LATE_ANSWERS_MAX 5u
/* A link has stalled if an answer takes the lease time divided by this longer than usual. TCP needs
 * more than that to send a lost packet again. The stall is remembered for this many lease times. */
#define STALL_PER_LEASE 8u
#define STALL_LEASES 3u
/* A bad link is reported after this long, which is more than a redial takes. */
#define AT_FAULT_MS 3000u

/* Returns how long a watched peer may leave this node's statuses unanswered. An answer takes up to
 * two periods even over a perfect link. */
static uint64_t patience_ms(const struct loop *l)
{
    return 2 * health__period_ms(l) + l->settings.lease_ms;
}

bool reach__answers_at_once(const struct loop *l, const struct peer *p)
{
    return l->reach.watches_all && p->reach.measures && !p->reach.watches_all;
}

enum link_state reach__state(const struct loop *l, const struct peer *p)
{
    const struct reach *r = &p->reach;
    if (r->probed_ms != 0 && l->now_ms > r->probed_ms + l->settings.lease_ms) return LINK_CUT;
    if (!health__watches(l, p->id)) return LINK_GOOD;
    uint64_t due_ms = r->confirmed_ms + patience_ms(l);
    if (r->watches_all && !l->reach.watches_all) due_ms -= health__period_ms(l);
    if (!p->has_link || !p->has_status || l->now_ms > due_ms) return LINK_CUT;
    return r->is_slow || r->is_lossy ? LINK_SLOW : LINK_GOOD;
}

bool reach__is_steady(const struct loop *l, const struct peer *p)
{
    return p != NULL && reach__state(l, p) == LINK_GOOD &&
           (p->reach.stalled_ms == 0 ||
            l->now_ms - p->reach.stalled_ms >= STALL_LEASES * l->settings.lease_ms);
}

/* A link that is silent may be cut, although that takes the whole patience to prove. */
static bool is_prompt(const struct loop *l, const struct peer *p)
{
    uint64_t due_ms = 2 * health__period_ms(l) + l->settings.lease_ms / LATE_PER_LEASE;
    return reach__is_steady(l, p) && l->now_ms <= p->reach.confirmed_ms + due_ms;
}

/* Returns true unless the links with a majority of the voters pass this test. */
static bool most_voters_fail(const struct loop *l,
                             bool (*is_fine)(const struct loop *, const struct peer *))
{
    uint32_t fine = 0;
    for (uint32_t i = 0; i < l->quorum.voters_count; i++) {
        struct topo_id id = l->quorum.voters[i].node;
        fine += loop__is_me(l, id) || is_fine(l, peers__find(l, id));
    }
    return 2 * fine <= l->quorum.voters_count;
}

/* ---- The fields of a status. */

bool reach__is_understood(const struct loop *l, const struct peer *p)
{
    const struct bus_node *node = bus_find(l->bus, p->id);
    return node != NULL && node->version >= MEASURING_VERSION;
}

void reach__describe(const struct loop *l, const struct peer *to, struct meta_status *s)
{
    /* The leader picks its heir by this, perhaps before this node has noticed the same outage. */
    s->reach = most_voters_fail(l, is_prompt) ? 0 : l->reach.good_links;
    s->wants_leader = l->reach.wants_leader;
    s->watches_all = l->reach.watches_all;
    s->cut = l->reach.cut;
    s->cut_count = l->reach.cut_count;
    s->stamp_us = loop__clock_us(l);
    s->echo_us = to->reach.stamp_us;
    s->held_us = s->echo_us != 0 ? s->stamp_us - to->reach.stamp_came_us : 0;
}

static bool is_stall(const struct loop *l, const struct reach *r, uint64_t us)
{
    return us > r->rtt_us + l->settings.lease_ms * 1000 / STALL_PER_LEASE;
}

static void take_round_trip(const struct loop *l, struct reach *r, uint64_t us)
{
    uint32_t sample = us < UINT32_MAX ? (uint32_t)us : UINT32_MAX;
    uint32_t weight = cluster_is_large(loop__topology(l)) ? 2 : 1; /* Its statuses are rarer. */
    if (r->rtt_us != 0 && is_stall(l, r, us)) r->stalled_ms = l->now_ms;
    r->rtt_us = r->rtt_us == 0 ? sample : (uint32_t)((3 * (uint64_t)r->rtt_us + sample) / 4);
    if (us > l->settings.lease_ms * 1000 / LATE_PER_LEASE)
        r->late_answers += r->late_answers >= LATE_ANSWERS_MAX ? 0 : weight;
    else
        r->late_answers -= r->late_answers > 0;
    r->is_slow = r->late_answers >= (r->is_slow ? 1 : LATE_ANSWERS_MAX);
}

void reach__on_status(struct loop *l, struct peer *from, const struct meta_status *s)
{
    struct reach *r = &from->reach;
    uint64_t now_us = loop__clock_us(l), due_us = (l->now_ms + LOOP_TICK_MS) * 1000;
    /* An iteration that begins late was paused, and the status may have waited all that time. */
    uint64_t came_us = now_us < due_us ? now_us : due_us;
    /* An older program echoes nothing, so any status from it counts as an answer. */
    uint64_t answered_ms = s->stamp_us == 0 ? l->now_ms : s->echo_us / 1000;
    r->is_presumed = false;
    r->measures = s->stamp_us != 0;
    r->stamp_us = s->stamp_us;
    r->stamp_came_us = came_us;
    r->wants_leader = s->wants_leader;
    r->watches_all = s->watches_all;
    r->good_links = s->reach;
    r->cut.len = 0;
    if (s->cut_count > 0) buf_add(&r->cut, s->cut, s->cut_count * sizeof *s->cut);
    if (s->echo_us > now_us) return;
    if (answered_ms > r->confirmed_ms) r->confirmed_ms = answered_ms;
    if (answered_ms >= r->probed_ms) r->probed_ms = 0;
    if (s->echo_us != 0 && s->echo_us <= came_us && s->held_us <= came_us - s->echo_us)
        take_round_trip(l, r, came_us - s->echo_us - s->held_us);
}

/* Moves the peer's timers past a pause of this process, which began at since_ms. */
void reach__excuse(const struct loop *l, struct peer *p, uint64_t since_ms, uint64_t pause_ms)
{
    uint64_t *times[] = {&p->reach.confirmed_ms, &p->reach.cut_ms, &p->reach.faulty_ms};
    for (size_t i = 0; i < COUNT_OF(times); i++)
        if (*times[i] != 0 && *times[i] <= since_ms) *times[i] += pause_ms;
    if (p->reach.probed_ms != 0 && p->reach.cut_ms == 0) p->reach.probed_ms = l->now_ms;
}

/* ---- Probes, for callers that cannot wait for the next statuses. */

static void probe(struct loop *l, struct peer *p)
{
    struct reach *r = &p->reach;
    if (r->probed_ms == 0)
        r->probed_ms = l->now_ms;
    else if (l->now_ms - r->probed_again_ms < health__period_ms(l))
        return;
    r->probed_again_ms = l->now_ms;
    if (!loop_link(l, p->id)) return;
    health__send_status(l, p);
    (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_ASK, BYTES_LIT(""));
}

void membership_probe(struct loop *l, struct topo_id node)
{
    struct peer *p = peers__find(l, node);
    if (p == NULL || l->bus == NULL) return;
    p->reach.needed_ms = l->now_ms;
    if (l->now_ms - p->reach.probed_again_ms >= PROBE_EVERY_MS) probe(l, p);
}

void membership_probe_voters(struct loop *l)
{
    for (uint32_t i = 0; i < l->quorum.voters_count; i++)
        membership_probe(l, l->quorum.voters[i].node);
}

/* ---- What other nodes report. */

static int compare_names(const void *a, const void *b)
{
    return memcmp(a, b, sizeof(struct meta_name));
}

/* Returns true if `witness`, which must watch the node, reports a link with it. */
static bool vouches(const struct loop *l, const struct peer *witness, struct topo_id node)
{
    if (witness == NULL || !witness->listed || !witness->reach.measures ||
        topo_id_equal(witness->id, node) || !health__is_alive(l, witness))
        return false;
    const struct meta_name name = {node}, *cut = (const void *)witness->reach.cut.data;
    size_t count = witness->reach.cut.len / sizeof name;
    if (count == META_CUT_MAX && compare_names(&name, &cut[count - 1]) > 0) return false;
    return count == 0 || bsearch(&name, cut, count, sizeof name, compare_names) == NULL;
}

static uint32_t witnesses_count(const struct loop *l)
{
    return cluster_is_large(loop__topology(l)) ? l->quorum.voters_count : l->peers.count;
}

/* Returns witness number i if it reports a link with the peer, or else NULL. The numbers begin at a
 * place that depends on both ends, which spreads the detours over the nodes. */
static const struct peer *witness_for(const struct loop *l, const struct peer *p, uint32_t i)
{
    uint32_t at = ((p->id.bytes[0] ^ ctl_me(l->ctl).bytes[0]) + i) % witnesses_count(l);
    const struct peer *w = cluster_is_large(loop__topology(l))
                               ? peers__find(l, l->quorum.voters[at].node)
                               : l->peers.at[at];
    return vouches(l, w, p->id) && w->reach.watches_all ? w : NULL;
}

/* Returns a node that offers a better way than a slow link, or all zeros. Statuses do not name slow
 * links, so it must have none. */
static struct topo_id quicker_way(const struct loop *l, const struct peer *p)
{
    for (uint32_t i = 0; i < witnesses_count(l); i++) {
        const struct peer *w = witness_for(l, p, i);
        if (!reach__is_steady(l, w)) continue;
        size_t cut = w->reach.cut.len / sizeof(struct meta_name);
        if (1 + w->reach.good_links + cut >= topology_nodes(loop__topology(l))) return w->id;
    }
    return (struct topo_id){{0}};
}

/* Also sets reach.detour. */
static bool others_reach(const struct loop *l, struct peer *p)
{
    bool is_large = cluster_is_large(loop__topology(l)), any = false;
    for (uint32_t i = 0; i < witnesses_count(l); i++) {
        const struct peer *w = witness_for(l, p, i);
        if (w == NULL) continue;
        enum link_state state = reach__state(l, w);
        if (state != LINK_CUT) p->reach.detour = w->id;
        if (state == LINK_GOOD) return true;
        any = true;
    }
    if (any) return true;
    const struct topo_node *node = topology_node_find(loop__topology(l), p->id);
    if (!is_large || !loop__leads(l) || node == NULL || node->down) return false;
    const struct topo_group *g = topology_group_of(loop__topology(l), p->id);
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++)
        if (vouches(l, peers__find(l, g->members[i].node), p->id)) return true;
    return false;
}

/* A report can be one patience old, which therefore counts towards the node timeout. */
bool reach__is_vouched_for(const struct loop *l, const struct peer *p)
{
    uint64_t vouched_ms = p->reach.vouched_ms, age_ms = l->now_ms - vouched_ms;
    return vouched_ms != 0 &&
           (age_ms <= 2 * REVIEW_MS || age_ms + patience_ms(l) < l->settings.node_timeout_ms);
}

/* ---- Reviewing all links. */

static void note_since(uint64_t *since_ms, bool holds, uint64_t now_ms)
{
    *since_ms = !holds ? 0 : *since_ms != 0 ? *since_ms : now_ms;
}

static enum link_state review(struct loop *l, struct peer *p)
{
    struct reach *r = &p->reach;
    if (l->now_ms - r->needed_ms >= NEEDED_MS) r->probed_ms = 0;
    if (r->probed_ms != 0) probe(l, p);
    const struct bus_node *node = l->bus != NULL ? bus_find(l->bus, p->id) : NULL;
    r->is_lossy = node != NULL && node->is_lossy;
    enum link_state state = reach__state(l, p);
    r->detour = state == LINK_SLOW ? quicker_way(l, p) : (struct topo_id){{0}};
    bool is_vouched = state == LINK_CUT && others_reach(l, p);
    if (is_vouched) r->vouched_ms = l->now_ms;
    note_since(&r->cut_ms, state == LINK_CUT, l->now_ms);
    note_since(&r->faulty_ms, state == LINK_SLOW || is_vouched, l->now_ms);
    return state;
}

static void review_leader(struct loop *l)
{
    bool wants = !loop__leads(l) && !reach__is_steady(l, peers__find(l, l->quorum.leader));
    bool is_news = wants && !l->reach.wants_leader;
    l->reach.wants_leader = wants;
    if (!wants) l->quorum.via = (struct topo_id){{0}};
    if (is_news) health__send_status(l, NULL);
}

void reach__tick(struct loop *l)
{
    review_leader(l);
    if (l->now_ms - l->reach.reviewed_ms < REVIEW_MS) return;
    l->reach.reviewed_ms = l->now_ms;
    l->reach.watches_all = l->watched.count == WATCH_ALL;
    l->reach.good_links = l->reach.cut_count = 0;
    for (uint32_t i = 0; i < l->peers.count; i++) {
        struct peer *p = l->peers.at[i];
        bool is_watched = health__watches(l, p->id);
        if (!p->listed || (!is_watched && p->reach.probed_ms == 0 && p->reach.cut_ms == 0))
            continue;
        enum link_state state = review(l, p);
        l->reach.good_links += is_watched && state == LINK_GOOD;
        bool is_unproven = state == LINK_CUT || p->reach.is_presumed;
        if (is_watched && is_unproven && l->reach.cut_count < META_CUT_MAX)
            l->reach.cut[l->reach.cut_count++].node = p->id;
    }
    if (most_voters_fail(l, reach__is_steady)) l->reach.good_links = 0;
}

struct link_view membership_link(const struct loop *l, struct topo_id node)
{
    const struct peer *p = peers__find(l, node);
    if (p == NULL) return (struct link_view){0};
    const struct reach *r = &p->reach;
    enum link_state state = reach__state(l, p);
    return (struct link_view){.is_measured = state != LINK_GOOD || health__watches(l, node),
                              .state = state,
                              .rtt_us = r->rtt_us,
                              .is_slow = r->is_slow || r->is_lossy,
                              .is_lossy = r->is_lossy,
                              .detour = r->detour,
                              .cut_for_ms =
                                  state == LINK_CUT && r->cut_ms != 0 ? l->now_ms - r->cut_ms : 0,
                              .is_at_fault = state != LINK_GOOD && r->faulty_ms != 0 &&
                                             l->now_ms - r->faulty_ms >= AT_FAULT_MS};
}

/* Names the first cut link, or else the first slow one. That choice does not waver with the round
 * trip times. */
void reach__add_vitals(const struct loop *l, struct node_vitals *v)
{
    for (uint32_t i = 0; i < l->peers.count; i++) {
        const struct peer *p = l->peers.at[i];
        if (!p->listed || p->reach.faulty_ms == 0) continue;
        struct link_view link = membership_link(l, p->id);
        if (!link.is_at_fault) continue;
        if (v->bad_links++ > 0 && (v->worst_link_ms == 0 || link.state != LINK_CUT)) continue;
        v->worst_link = p->id;
        v->worst_link_ms = link.state == LINK_CUT ? 0 : link.rtt_us / 1000 + 1;
    }
}

static bool answers_steadily(const struct loop *l, const struct peer *p)
{
    if (!reach__is_steady(l, p)) return false;
    const struct reach *r = &p->reach;
    return r->probed_ms == 0 || !is_stall(l, r, (l->now_ms - r->probed_ms) * 1000);
}

/* Returns true if no node reaches a member that this node's group counts on. */
static bool has_lost_member(const struct loop *l, const struct topo_group *g)
{
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++) {
        const struct peer *p = peers__find(l, g->members[i].node);
        if (p != NULL && g->members[i].standing == TOPO_IN_SYNC && p->reach.cut_ms != 0 &&
            p->reach.faulty_ms == 0)
            return true;
    }
    return false;
}

static bool lacks_replicas(const struct loop *l, const struct topo_group *g)
{
    uint32_t copies = 1;
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++)
        copies += !topo_id_equal(g->members[i].node, g->primary) &&
                  reach__is_steady(l, peers__find(l, g->members[i].node));
    return g != NULL && copies < g->min_isr;
}

struct group_reach membership_reach(struct loop *l)
{
    const struct topo_group *g = loop__own_group(l);
    uint64_t ages[RAFT_MEMBERS_MAX];
    uint32_t voters = l->quorum.voters_count, bad = 0;
    if (voters == 0) return (struct group_reach){0};
    for (uint32_t i = 0; i < voters; i++) {
        struct topo_id id = l->quorum.voters[i].node;
        const struct peer *p = peers__find(l, id);
        uint64_t age = loop__is_me(l, id) ? 0 : UINT64_MAX;
        if (p != NULL && p->has_link)
            age = l->now_ms > p->reach.confirmed_ms ? l->now_ms - p->reach.confirmed_ms : 0;
        bad += p != NULL ? reach__state(l, p) != LINK_GOOD : age != 0;
        uint32_t at = i;
        for (; at > 0 && ages[at - 1] > age; at--)
            ages[at] = ages[at - 1];
        ages[at] = age;
    }
    return (struct group_reach){.isolated = 2 * bad >= voters,
                                .is_shaky =
                                    most_voters_fail(l, answers_steadily) && !has_lost_member(l, g),
                                .lacks_replicas = lacks_replicas(l, g),
                                .bad_links = bad,
                                .unconfirmed_ms = ages[voters / 2]};
}

/* The heir has strictly more good links, so the leadership cannot circle while the links stay as
 * they are. Two nodes notice a failure at different times, which the delay covers. A leader that
 * most voters do not answer steadily holds up every failover, and gives way at once. */
const struct peer *reach__better_leader(struct loop *l)
{
    const struct peer *best = NULL;
    for (uint32_t i = 0; i < l->quorum.voters_count; i++) {
        const struct peer *p = peers__find(l, l->quorum.voters[i].node);
        uint32_t least = best != NULL ? best->reach.good_links : l->reach.good_links;
        if (p == NULL || p->log_failed || p->reach.good_links <= least ||
            reach__state(l, p) == LINK_CUT)
            continue;
        uint32_t reached = 1;
        for (uint32_t k = 0; k < l->quorum.voters_count; k++)
            reached += vouches(l, p, l->quorum.voters[k].node);
        if (2 * reached > l->quorum.voters_count) best = p;
    }
    if (l->reach.outdone_ms < l->quorum_changed_ms) l->reach.outdone_ms = 0;
    note_since(&l->reach.outdone_ms, best != NULL, l->now_ms);
    uint64_t delay_ms = most_voters_fail(l, reach__is_steady) ? 0 : patience_ms(l) + AT_FAULT_MS;
    if (best == NULL || l->now_ms - l->reach.outdone_ms < delay_ms) return NULL;
    l->reach.outdone_ms = 0;
    return best;
}
