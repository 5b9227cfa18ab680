/* cluster/membership/parting.c: stops a node that is a copy with another history than the one that
 * the cluster goes on with. Runs on the control thread.
 *
 * Voters on rolled-back disks can form a majority that commits other entries than were committed
 * before, which Raft cannot notice. So each status says where the sender's topology stands. Two
 * nodes whose histories have parted exchange nothing but statuses. The side without a leader then
 * gives way: its nodes stop, set their data aside, and take the other side's topology.
 *
 * A clone of a running node is refused, and stops for good once the original has answered a probe.
 * cluster/failover/DESIGN.md gives the reasons. */
#include "cluster/membership/parting.h"

#include "cluster/agent/items.h"
#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"

#define STEADY_MS 1000u /* A topology gets its checksum when it has not changed for this long. */
/* A node gives way to another history that has had a leader for this long. A leader without a
 * majority steps down sooner. */
#define LEADS_MS 3000u
#define BOTH_LEAD_MS 10000u /* The same if both have one. The leader with the lower id stays. */
#define LEADS_GAP_MS                                                                               \
    2500u                 /* Two statuses further apart do not show that a node has kept leading. */
#define ELECTION_MS 5000u /* After a start, a leader is expected within this time. */

#define WHY_DUPLICATE "another process runs with the same node id: was a data directory copied?"
#define WHY_CLONE "another process runs with the same node id, and has just answered"
#define WHY_REPLACED "the cluster has replaced this node"
#define REPLACED_MS                                                                                \
    2000u /* A node believes that after it has been without a leader for this long. */
#define STOP_CLONE                                                                                 \
    "another process runs with the same node id, so this one has stopped: end whichever is the "   \
    "copy"
#define STOP_PARTED "voters on rolled-back disks went on with another history: setting data aside"
#define STOP_REPLACED                                                                              \
    "voters on rolled-back disks went on with another history. The data is set aside: restart "    \
    "this node"

/* ---- Comparing histories */

static uint32_t steady_digest(const struct loop *l)
{
    return l->parting.version == topology_version(loop__topology(l)) ? l->parting.digest : 0;
}

static void review_digest(struct loop *l)
{
    struct parting *s = &l->parting;
    const struct topology *t = loop__topology(l);
    uint64_t hash;
    if (s->version != topology_version(t)) {
        s->version = topology_version(t);
        s->version_ms = l->now_ms;
        s->digest = 0;
    }
    if (s->digest == 0 && l->now_ms - s->version_ms >= STEADY_MS &&
        topology_hash(t, &hash) == RC_OK)
        s->digest = (uint32_t)hash | 1;
}

bool parting__has_parted(const struct loop *l, const struct peer *p)
{
    const struct bus_node *node = p->parted.incarnation != 0 ? bus_find(l->bus, p->id) : NULL;
    return node != NULL && node->incarnation == p->parted.incarnation;
}

void parting__describe(const struct loop *l, const struct peer *to, struct meta_status *s)
{
    s->era = topology_hlc(loop__topology(l));
    s->digest = steady_digest(l);
    s->parted = parting__has_parted(l, to);
}

/* Only the node that is further can tell. It then says so in its own status. The checksum catches
 * what the eras miss, such as an entry that both sides have built on in different ways. */
static bool shows_other_history(const struct loop *l, const struct meta_status *s)
{
    const struct topology *t = loop__topology(l);
    if (s->parted || ctl__has_bypassed(t, (struct ancestry_mark){s->era, s->version})) return true;
    return s->version == topology_version(t) && s->digest != 0 && steady_digest(l) != 0 &&
           s->digest != steady_digest(l);
}

static bool shows_same_topology(const struct loop *l, const struct meta_status *s)
{
    return s->version == topology_version(loop__topology(l)) && s->digest != 0 &&
           s->digest == steady_digest(l);
}

static bool must_give_way(const struct loop *l, const struct peer *p)
{
    uint64_t led_ms = l->now_ms - p->parted.leads_since_ms;
    const struct peer *leader = peers__find(l, l->quorum.leader);
    if (topo_id_is_none(l->quorum.leader) || (leader != NULL && parting__has_parted(l, leader)))
        return led_ms >= LEADS_MS;
    return led_ms >= BOTH_LEAD_MS && topo_id_compare(p->id, l->quorum.leader) < 0;
}

static void stop(struct loop *l, enum parting_stage stage, const char *why)
{
    l->parting.stage = stage;
    ctl__halt(l->ctl, why);
    l->quorum.leader = l->quorum.via = (struct topo_id){{0}};
    observe__end_pull(l);
    log_warning("cluster", "%s{reason}", why);
}

static void watch_leader(struct loop *l, struct peer *p, const struct meta_status *s)
{
    if (s->term == 0 || !topo_id_is_none(s->leader)) {
        p->parted.leads_ms = 0;
        return;
    }
    if (p->parted.leads_ms == 0 || l->now_ms - p->parted.leads_ms > LEADS_GAP_MS)
        p->parted.leads_since_ms = l->now_ms;
    p->parted.leads_ms = l->now_ms;
    if (l->parting.stage == PARTING_NONE && must_give_way(l, p))
        stop(l, PARTING_SETS_ASIDE, STOP_PARTED);
    if (l->parting.stage == PARTING_PULLS && l->parting.snapshot.len == 0) observe__pull(l, p->id);
}

bool parting__on_status(struct loop *l, struct peer *from, const struct meta_status *s)
{
    const struct bus_node *node = bus_find(l->bus, from->id);
    from->rival.is_proven |= from->rival.incarnation != 0 && s->echo_us >= from->rival.since_us;
    if (shows_same_topology(l, s)) {
        from->parted.incarnation = 0;
    } else if (node != NULL && !parting__has_parted(l, from) && shows_other_history(l, s)) {
        from->parted = (struct parted){.incarnation = node->incarnation};
        log_warning("cluster",
                    "node %s{node} has another history of the cluster than this one: were voters "
                    "rolled back to old disks? The nodes without a leader will give way",
                    topo_id_hex(from->id).text);
        health__send_status(l, from);
    }
    if (!parting__has_parted(l, from)) return l->parting.stage == PARTING_NONE;
    l->parting.met_ms = l->now_ms;
    watch_leader(l, from, s);
    return false;
}

/* A node knows no history from before its start, until a leader lets it apply its log. So it
 * cannot tell whether an older topology is an ancestor of its own. */
bool parting__withholds(const struct loop *l, uint64_t version)
{
    return version != 0 && loop__topology(l)->ancestry.count == 0 &&
           topo_id_is_none(l->quorum.leader) && l->now_ms - l->parting.began_ms < ELECTION_MS;
}

bool parting__admits(const struct loop *l, const struct peer *from, uint16_t channel, uint8_t type)
{
    if (channel == BUS_HEALTH && (type == HEALTH_STATUS || type == HEALTH_ASK)) return true;
    bool is_piece = channel == BUS_META && type == META_PIECE;
    if (parting__has_parted(l, from))
        return (channel == BUS_META && type == META_PULL) ||
               (is_piece && l->parting.stage == PARTING_PULLS);
    /* While there are two histories, a peer may be of the other without being able to tell. */
    bool is_wary = l->parting.met_ms != 0 && l->now_ms - l->parting.met_ms < LEADS_GAP_MS;
    if (is_piece && is_wary && !topo_id_equal(from->id, l->quorum.leader)) return false;
    return l->parting.stage == PARTING_NONE;
}

/* ---- Giving way */

bool membership_awaits_aside(const struct loop *l)
{
    return l->parting.stage == PARTING_SETS_ASIDE;
}

void membership_is_set_aside(struct loop *l)
{
    assert(membership_awaits_aside(l));
    l->parting.stage = PARTING_PULLS;
}

static void take_other_history(struct loop *l)
{
    char why[LOOP_WHY_BYTES];
    if (ctl__adopt(l->ctl, buf_bytes(&l->parting.snapshot), why, sizeof why) == RC_OK) {
        stop(l, PARTING_OVER, STOP_REPLACED);
    } else {
        log_warning("cluster", "the cluster's history cannot be taken over: %s{reason}", why);
        l->parting.stage = PARTING_OVER;
    }
    buf_free(&l->parting.snapshot);
}

/* ---- Clones, and nodes that were replaced */

/* A restart at a new address looks like a clone until the old link has failed. An answer to a probe
 * that was sent after the newcomer appeared proves that there are two processes. */
const char *parting__doubt_newcomer(struct loop *l, struct peer *p, const struct bus_node *node)
{
    bool can_prove =
        reach__is_understood(l, p) && node->incarnation > bus_find(l->bus, p->id)->incarnation;
    if (can_prove && p->rival.incarnation != node->incarnation)
        p->rival = (struct rival){.incarnation = node->incarnation, .since_us = loop__clock_us(l)};
    health__send_status(l, p);
    (void)bus_send(l->bus, p->id, BUS_HEALTH, HEALTH_ASK, BYTES_LIT(""));
    return can_prove ? LOOP_WHY_PROBING : WHY_DUPLICATE;
}

/* A node of this cluster that a later topology does not list was forgotten. It may return as a spare
 * only if the agent assigns the roles. */
static bool was_replaced(const struct loop *l, const struct bus_node *node)
{
    const struct topology *t = loop__topology(l);
    return loop__is_ours(l, node) && topology_node_find(t, node->id) == NULL &&
           node->meta_version < topology_version(t) && agent_item(t, AGENT_SHAPE_NAME) != NULL;
}

/* A node that was only frozen can still hear of its removal over its old links. */
static bool agent_has_forgotten_us(const struct loop *l)
{
    const struct topology *t = loop__topology(l);
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    bool has = agent_job_of(t, agent_last_job(t), &pool, &job) && job.action == AGENT_FORGET &&
               topo_id_equal(job.node, ctl_me(l->ctl));
    wire_pool_free(&pool);
    return has;
}

bool membership_is_replaced(const struct loop *l)
{
    if (ctl_is_forgotten(l->ctl)) return l->removals == NULL && agent_has_forgotten_us(l);
    return l->parting.replaced_ms != 0 && l->now_ms - l->parting.replaced_ms >= REPLACED_MS;
}

const char *parting__veto(const struct loop *l, const struct peer *p, const struct bus_node *node)
{
    if (l->parting.stage >= PARTING_IS_CLONE)
        return "this node has stopped, because another process has its id";
    if (was_replaced(l, node)) return WHY_REPLACED;
    return p != NULL && p->rival.is_proven && p->rival.incarnation == node->incarnation ? WHY_CLONE
                                                                                        : NULL;
}

void parting__on_refusal(struct loop *l, const char *why)
{
    if (l->parting.stage == PARTING_NONE && strstr(why, WHY_CLONE) != NULL &&
        ctl_listed_incarnation(l->ctl) == 0)
        l->parting.stage = PARTING_IS_CLONE;
    if (l->parting.replaced_ms == 0 && strstr(why, "refuses us: " WHY_REPLACED) != NULL)
        l->parting.replaced_ms = l->now_ms;
}

void parting__tick(struct loop *l)
{
    if (l->parting.began_ms == 0) l->parting.began_ms = l->now_ms;
    if (!topo_id_is_none(l->quorum.leader) || l->removals != NULL) l->parting.replaced_ms = 0;
    review_digest(l);
    bool log_has_parted = ctl__log_has_parted(l->ctl);
    if (l->parting.stage == PARTING_NONE && log_has_parted)
        stop(l, PARTING_SETS_ASIDE, STOP_PARTED);
    if (l->parting.stage == PARTING_PULLS && (log_has_parted || l->parting.snapshot.len > 0))
        take_other_history(l);
    if (l->parting.stage != PARTING_IS_CLONE) return;
    stop(l, PARTING_CLONE_OVER, STOP_CLONE);
    ctl__mark_as_clone(l->ctl);
}
