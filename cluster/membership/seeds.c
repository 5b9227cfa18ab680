/* cluster/membership/seeds.c: joins a cluster through the seed addresses of `cluster-join`, on
 * the control thread.
 *
 * A node that is alone asks every seed for its offer, and meets a seed that is already in a
 * cluster. A new cluster is founded only when every seed has answered that it is alone, and then
 * all nodes meet the same seed. So nodes that start together form one cluster, and a node that
 * lost its disk does not found a second one while the first is unreachable. */
#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"

#define FIRST_LOG_MS 3000u
#define LOG_EVERY_MS 10000u
#define REFUSED_REST_MS 10000u

static bool wants_to_join(const struct loop *l)
{
    const struct seeds *s = &l->seeds;
    return !s->off && !s->meeting && l->now_ms >= s->rest_until_ms &&
           topology_nodes(loop__topology(l)) == 1 && !ctl_is_forgotten(l->ctl);
}

uint32_t seeds__others(const struct loop *l)
{
    uint32_t others = 0;
    for (uint32_t i = 0; i < l->seeds.count; i++)
        others += !l->seeds.at[i].is_self;
    return l->seeds.off ? 0 : others;
}

void membership_expect_seeds(struct loop *l)
{
    l->seeds.expected = true;
}

bool seeds__may_lead_to_cluster(const struct loop *l)
{
    const struct seeds *s = &l->seeds;
    bool is_only_seed = s->complete;
    for (uint32_t i = 0; i < s->count; i++)
        is_only_seed &= s->at[i].is_self;
    return s->expected && !is_only_seed && topology_nodes(loop__topology(l)) == 1;
}

static struct seed *find(struct seeds *s, const char *address)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (strcmp(s->at[i].address.text, address) == 0) return &s->at[i];
    return NULL;
}

/* ---- choosing the seed to meet */

/* Returns a seed node to wait for before founding a cluster, or NULL. That is a seed that has not
 * answered, or one that knows fewer seeds (its DNS answer is older) and may be founding a cluster
 * with those. */
static const struct seed *awaited(const struct loop *l)
{
    uint32_t others = seeds__others(l);
    for (const struct seed *s = l->seeds.at; s < l->seeds.at + l->seeds.count; s++)
        if (!s->is_self && (!s->answered || (s->offer.seeds > 0 && s->offer.seeds < others)))
            return s;
    return NULL;
}

static bool is_better(const struct seed *a, const struct seed *b)
{
    if (a->offer.nodes != b->offer.nodes) return a->offer.nodes > b->offer.nodes;
    if (a->offer.has_keys != b->offer.has_keys) return a->offer.has_keys;
    return topo_id_compare(a->node, b->node) < 0;
}

static void met(struct membership_call *call, const char *error)
{
    struct loop *l = container_of(call, struct loop, seeds.call);
    l->seeds.meeting = false;
    if (error != NULL) l->seeds.rest_until_ms = l->now_ms + REFUSED_REST_MS;
}

static void choose(struct loop *l)
{
    struct seeds *seeds = &l->seeds;
    const struct seed *best = NULL;
    for (const struct seed *s = seeds->at; s < seeds->at + seeds->count; s++)
        if (s->answered && (best == NULL || is_better(s, best))) best = s;
    if (best == NULL || (best->offer.nodes == 1 && (!seeds->complete || awaited(l) != NULL)))
        return;
    seeds->meeting = true;
    seeds->call.done = met;
    membership_meet(l, &seeds->call, best->address.text);
}

void seeds__on_offer(struct loop *l, struct topo_id from, const struct meta_offer *offer)
{
    for (struct seed *s = l->seeds.at; s < l->seeds.at + l->seeds.count; s++) {
        if (!topo_id_equal(s->node, from)) continue;
        s->answered = true;
        s->offer = *offer;
    }
    if (wants_to_join(l)) choose(l);
}

/* ---- Rounds of asking the seeds for their offers. */

void seeds__on_dialled(struct loop *l, const char *address, const struct bus_node *node,
                       const char *why)
{
    struct seed *s = find(&l->seeds, address);
    if (s == NULL) return;
    s->dialling = false;
    s->is_self = strstr(why, BUS_WHY_SELF) != NULL;
    s->node = node != NULL ? node->id : (struct topo_id){{0}};
}

static void take_addresses(struct loop *l, const struct bus_address *addresses, uint32_t count)
{
    struct seeds former = l->seeds;
    l->seeds.count = count;
    for (uint32_t i = 0; i < count; i++) {
        const struct seed *known = find(&former, addresses[i].text);
        struct seed fresh = {.address = addresses[i],
                             .is_self = strcmp(addresses[i].text, l->opts.bus.announce) == 0};
        l->seeds.at[i] = known != NULL ? *known : fresh;
        l->seeds.at[i].answered = false;
    }
}

static void log_progress(struct loop *l)
{
    const struct seed *s = awaited(l);
    if (l->seeds.log_at_ms == 0) l->seeds.log_at_ms = l->now_ms + FIRST_LOG_MS;
    if (s == NULL || l->now_ms < l->seeds.log_at_ms) return;
    l->seeds.log_at_ms = l->now_ms + LOG_EVERY_MS;
    log_notice("cluster",
               "cluster-join: no seed is in a cluster so far; waiting for the one with the bus "
               "address %s{address}",
               s->address.text);
}

void membership_try_seeds(struct loop *l, const struct bus_address *seeds, uint32_t count,
                          bool complete)
{
    bool joins = wants_to_join(l);
    if (l->seeds.off || ctl_is_forgotten(l->ctl)) return;
    if (joins) log_progress(l);
    take_addresses(l, seeds, count);
    l->seeds.complete = complete;
    for (struct seed *s = l->seeds.at; s < l->seeds.at + count; s++) {
        if (s->is_self || s->dialling) continue;
        if (bus_find(l->bus, s->node) == NULL)
            s->dialling = bus_meet(l->bus, s->address.text, 0) == RC_OK;
        else if (joins)
            loop__send(l, s->node, META_ASK_OFFER, NULL, NULL);
    }
}
