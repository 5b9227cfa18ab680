/* Groups that come about without a command. By `cluster-initial-nodes` the leader deals slots and replicas to the first
 * nodes, one entry at a time; an item of the topology says that this has begun or is over, so another leader completes
 * it and it never happens twice. And an empty node whose group has ended makes itself the primary of an empty one. */
#include <stdlib.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"

#define MARK BYTES_LIT("initial-layout")
#define BEGUN "begun"
#define OVER "over"
#define NO_GROUP_MS 1000u /* a replica that is being forgotten has none for a moment */

static bool mark(struct loop *l, const char *value)
{
    struct topo_item_put put = {.name = MARK, .value = bytes_of(value)};
    return loop__propose(l, &l->forming, TOPO_CONFIG_SET, &put);
}

static int by_number(const void *a, const void *b)
{
    const struct topo_node *const *x = a, *const *y = b;
    return (*x)->number < (*y)->number ? -1 : 1;
}

static bool same_host(const struct topo_node *a, const struct topo_node *b)
{
    return bytes_equal(a->info.ip, b->info.ip);
}

/* Place i is in group i % primaries. A replica on the host of its primary changes places with one for which that helps. */
static void spread(const struct topo_node **nodes, uint32_t count, uint32_t primaries)
{
    for (uint32_t i = primaries; i < count; i++) {
        const struct topo_node *replica = nodes[i];
        if (!same_host(replica, nodes[i % primaries])) continue;
        for (uint32_t k = primaries; k < count; k++) {
            if (same_host(replica, nodes[k]) || same_host(replica, nodes[k % primaries])) continue;
            nodes[i] = nodes[k];
            nodes[k] = replica;
            break;
        }
    }
}

/* Replicas come first: the cluster serves only when all is in place. False: nothing is left to do. */
static bool deal_next(struct loop *l, const struct topo_node **nodes, uint32_t count)
{
    const struct topology *t = loop__topology(l);
    /* A node that is listed may not have completed its joining, for which it needs its own group. */
    for (uint32_t i = 0; i < count; i++)
        if (!loop__is_me(l, nodes[i]->info.id) && !peers__is_linked(l, nodes[i]->info.id))
            return true;
    uint32_t primaries = count / (l->settings.initial_replicas + 1);
    if (primaries == 0) primaries = 1;
    spread(nodes, count, primaries);
    for (uint32_t i = count; i-- > 0;) {
        const struct topo_group *g = topology_group_of(t, nodes[i % primaries]->info.id);
        if (g == NULL) return true; /* it will have one soon */
        if (i >= primaries) {
            if (topology_group_of(t, nodes[i]->info.id) == g) continue;
            struct topo_replica_add add = {.group = g->id, .node = nodes[i]->info.id};
            (void)loop__propose(l, &l->forming, TOPO_REPLICA_ADD, &add);
            return true;
        }
        struct topo_range range = {(uint16_t)(i * SLOT_COUNT / primaries),
                                   (uint16_t)((i + 1) * SLOT_COUNT / primaries - 1)};
        if (topology_owner(t, range.first) != NULL) continue;
        struct topo_slot_assign assign = {.ranges = &range, .ranges_count = 1, .group = g->id};
        (void)loop__propose(l, &l->forming, TOPO_SLOT_ASSIGN, &assign);
        return true;
    }
    return false;
}

static void form(struct loop *l, uint32_t count)
{
    const struct topology *t = loop__topology(l);
    const struct topo_item *state = topology_item_find(t, TOPO_CONFIG, 0, MARK);
    const struct topo_group *owner;
    struct topo_range range;
    if (l->forming.busy) return;
    if (state == NULL) (void)mark(l, topology_next_range(t, 0, &range, &owner) ? OVER : BEGUN);
    if (state == NULL || bytes_is(state->value, OVER)) return;
    size_t bytes = topology_nodes(t) * sizeof(struct topo_node *);
    const struct topo_node **nodes = mem_alloc(MEM_CLUSTER, bytes);
    for (uint32_t i = 0; i < topology_nodes(t); i++)
        nodes[i] = topology_node_at(t, i);
    qsort(nodes, topology_nodes(t), sizeof nodes[0], by_number);
    if (!deal_next(l, nodes, count) && mark(l, OVER))
        log_notice("cluster", "slots and replicas were dealt to the first %u nodes", count);
    mem_free(MEM_CLUSTER, nodes, bytes);
}

static void make_own_group(struct loop *l)
{
    struct topo_group_create create = {
        .mode = TOPO_ASYNC, .min_isr = 1, .primary = {ctl_me(l->ctl), ctl_life(l->ctl)}};
    rng_secret(create.group.bytes, sizeof create.group.bytes);
    (void)loop__propose(l, &l->forming, TOPO_GROUP_CREATE, &create);
}

void form__tick(struct loop *l)
{
    const struct topology *t = loop__topology(l);
    uint32_t count = l->settings.initial_nodes;
    if (ctl_life(l->ctl) == 0) return;
    if (loop__own_group(l) != NULL) l->in_group_ms = l->now_ms;
    if (l->now_ms - l->in_group_ms >= NO_GROUP_MS && l->data_loaded && !l->opts.has_keys())
        make_own_group(l);
    if (count > 0 && l->data_loaded && topology_nodes(t) >= count && loop__leads(l)) form(l, count);
}
