/* cluster/membership/meet.c: CLUSTER MEET, on the control thread. The node dials the address,
 * asks the other node for its offer (its cluster size and whether it has keys), and decides
 * which of the two joins the other; join.c does the rest.
 *
 * Only a node that is alone ever joins, so two clusters are never merged. The request is
 * repeated until both nodes are in one cluster, so lost messages and simultaneous meetings need
 * no other handling. */
#include <stdio.h>

#include "cluster/control/loop_priv.h"
#include "cluster/topology/site_item.h"
#include "shard/base/log.h"

/* Without an answer for this long, the caller gets OK and the meeting continues. */
#define NO_ANSWER_MS 1000u
/* A CLUSTER MEET fails only after this many rejections, since one may be caused by an old link that
 * is just closing. */
#define REJECTIONS_MAX 3u
/* A CLUSTER MEET is retried for this long, or for the node timeout if that is longer. */
#define MEETING_MS 15000u

struct meeting {
    struct meeting *next;
    struct membership_call *call; /* NULL once the caller has been answered. */
    struct bus_address address;
    struct topo_id node; /* The node at that address; all zeros until it answers. */
    uint64_t begun_ms, send_at_ms;
    uint32_t rejections; /* Consecutive rejected dials. */
    bool dialling, is_self, refused;
    char why[LOOP_WHY_BYTES]; /* The reason for the refusal, or for the last failed dial. */
};

/* ---- deciding which node joins */

/* A node that joins gives up its Raft log, and with it the role of a second site. So such a node
 * counts as having keys even while it is empty. */
static bool is_site(struct loop *l)
{
    const struct topo_group *own = loop__own_group(l);
    return own != NULL && own->slots_count > 0 &&
           topology_item_find(loop__topology(l), TOPO_CATALOG, TOPO_CATALOG_AGENT,
                              BYTES_LIT(SITE_ITEM)) != NULL;
}

static struct meta_offer own_offer(struct loop *l)
{
    return (struct meta_offer){.nodes =
                                   topology_nodes(loop__topology(l)) + ctl_is_forgotten(l->ctl),
                               .has_keys = l->opts.has_keys() || is_site(l),
                               .seeds = seeds__others(l)};
}

/* Ranks a node for joining: the higher rank joins, and 0 cannot. A node without keys joins in
 * preference to one with keys, so that the data keeps its cluster id. */
static uint32_t readiness(struct meta_offer offer)
{
    return offer.nodes > 1 ? 0 : offer.has_keys ? 1 : 2;
}

/* Returns true if this node may join another cluster. It must be alone. It brings its slots,
 * which the host checks against its own; if it has keys but no slots, those keys would be
 * orphaned. */
bool meet__can_join(struct loop *l)
{
    const struct topo_group *own = loop__own_group(l);
    struct meta_offer offer = own_offer(l);
    return offer.nodes == 1 && (!offer.has_keys || (own != NULL && own->slots_count > 0));
}

void meet__on_ask_offer(struct loop *l, struct peer *from, const union meta_message *m)
{
    (void)m;
    struct meta_offer offer = own_offer(l);
    if (topo_id_is_none(l->joining.host))
        loop__send(l, from->id, META_OFFER, &meta_offer_wire, &offer);
}

static bool is_meeting(const struct loop *l, struct topo_id node)
{
    for (const struct meeting *m = l->meetings; m != NULL; m = m->next)
        if (topo_id_equal(m->node, node) && !m->refused) return true;
    return false;
}

void meet__on_offer(struct loop *l, struct peer *from, const union meta_message *m)
{
    seeds__on_offer(l, from->id, &m->offer);
    if (!is_meeting(l, from->id) || !topo_id_is_none(l->joining.host)) return;
    struct meta_offer ours = own_offer(l), theirs = m->offer;
    /* If both rank equally, the higher id joins, so nodes that meet at the same time never wait
     * for each other in a cycle. */
    uint32_t mine = meet__can_join(l) ? readiness(ours) : 0, other = readiness(theirs);
    if (mine > other ||
        (mine > 0 && mine == other && topo_id_compare(ctl_me(l->ctl), from->id) > 0))
        join__begin(l, from->id);
    else if (other > 0)
        loop__send(l, from->id, META_INVITE, NULL, NULL);
    else if (ours.nodes > 1)
        meet__refused(l, from->id,
                      "it belongs to another cluster, and clusters are never merged: CLUSTER RESET "
                      "the node that is to move");
    else
        meet__refused(l, from->id, LOOP_WHY_STRAY_KEYS);
}

/* ---- Meetings, which are the CLUSTER MEET requests in progress. */

void membership_meet(struct loop *l, struct membership_call *call, const char *address)
{
    uint32_t count = 0;
    for (const struct meeting *m = l->meetings; m != NULL; m = m->next)
        count++;
    if (count >= BUS_SEEDS_MAX) {
        call->done(
            call, "too many CLUSTER MEET commands are in progress: try again when they have ended");
    } else if (ctl_is_forgotten(l->ctl)) {
        call->done(call, CTL_FORGOTTEN);
    } else {
        struct meeting *m = mem_alloc(MEM_CLUSTER, sizeof *m);
        *m = (struct meeting){.next = l->meetings, .call = call, .begun_ms = l->now_ms};
        (void)snprintf(m->address.text, sizeof m->address.text, "%s", address);
        l->meetings = m;
    }
}

void meet__on_dialled(void *loop, const char *address, const struct bus_node *node, const char *why)
{
    struct loop *l = loop;
    seeds__on_dialled(l, address, node, why);
    for (struct meeting *m = l->meetings; m != NULL; m = m->next) {
        if (m->refused || strcmp(m->address.text, address) != 0) continue;
        m->dialling = false;
        m->is_self = strstr(why, BUS_WHY_SELF) != NULL;
        bool rejected = why[0] != '\0' && strstr(why, LOOP_WHY_CHANGING) == NULL &&
                        strstr(why, LOOP_WHY_UNREGISTERED) == NULL;
        m->rejections = rejected ? m->rejections + 1 : 0;
        m->refused = m->rejections == REJECTIONS_MAX;
        (void)snprintf(m->why, sizeof m->why, "%s", why);
        if (node == NULL) continue;
        m->node = node->id;
        m->send_at_ms = l->now_ms;
    }
}

void meet__refused(struct loop *l, struct topo_id node, const char *why)
{
    for (struct meeting *m = l->meetings; m != NULL; m = m->next) {
        if (!topo_id_equal(m->node, node)) continue;
        m->refused = true;
        (void)snprintf(m->why, sizeof m->why, "%s", why);
    }
}

static void answer(struct meeting *m, const char *why)
{
    char error[LOOP_WHY_BYTES + sizeof m->address + 32];
    if (why != NULL) {
        (void)snprintf(error, sizeof error, "cannot meet the node at %s: %s", m->address.text, why);
        log_warning("cluster", "%s", error);
    }
    if (m->call != NULL) m->call->done(m->call, why != NULL ? error : NULL);
    m->call = NULL;
}

/* Returns true if the meeting is over. Its caller has then been answered. */
static bool has_ended(const struct loop *l, struct meeting *m)
{
    const struct peer *p = peers__find(l, m->node);
    uint64_t age_ms = l->now_ms - m->begun_ms;
    bool unanswered = topo_id_is_none(m->node) && age_ms >= NO_ANSWER_MS;
    if (m->is_self || (p != NULL && p->listed && p->has_status && health__is_alive(l, p))) {
        answer(m, NULL);
    } else if (m->refused) {
        answer(m, m->why);
    } else if (age_ms >= MEETING_MS && age_ms >= l->settings.node_timeout_ms) {
        answer(m, unanswered ? "nobody answers at this bus address" : "it has stopped answering");
    } else {
        if (unanswered) answer(m, NULL);
        return false;
    }
    return true;
}

static void go_on(struct loop *l, struct meeting *m)
{
    if (m->dialling || l->now_ms < m->send_at_ms) return;
    m->send_at_ms = l->now_ms + LOOP_REPEAT_MS;
    if (bus_find(l->bus, m->node) == NULL)
        m->dialling = bus_meet(l->bus, m->address.text, 0) == RC_OK;
    else if (!peers__is_linked(l, m->node))
        loop__send(l, m->node, META_ASK_OFFER, NULL, NULL);
}

void meet__tick(struct loop *l)
{
    for (struct meeting **at = &l->meetings, *m; (m = *at) != NULL;) {
        if (has_ended(l, m)) {
            *at = m->next;
            mem_free(MEM_CLUSTER, m, sizeof *m);
        } else {
            go_on(l, m);
            at = &m->next;
        }
    }
}

void meet__cancel(struct loop *l, const char *why)
{
    for (struct meeting *m; (m = l->meetings) != NULL;) {
        l->meetings = m->next;
        answer(m, why);
        mem_free(MEM_CLUSTER, m, sizeof *m);
    }
}
