/* cluster/membership/form.c: creates groups without a command from an operator. Runs on the
 * control thread.
 *
 * With `cluster-initial-nodes`, the leader distributes slots and replicas among the first nodes,
 * one entry at a time. A topology item records whether this has begun or is over, so it never
 * happens twice. In between, the item lists the nodes in the order of their roles. Any leader can
 * therefore complete the layout, even if one of those nodes has failed or been removed.
 *
 * Also, a node without keys whose group was deleted makes itself the primary of a new, empty
 * group. */
#include <stdlib.h>

#include "cluster/control/loop_priv.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"

#define MARK BYTES_LIT("initial-layout")
#define BEGUN "begun"
#define OVER "over"
/* In the topology item, this word is followed by the node ids of the initial layout, in the order
 * of their roles. */
#define SEATS "seats"
#define SEAT_BYTES (2u * TOPO_ID_BYTES)
/* A node without a group waits this long before it creates one, because a replica that is being
 * forgotten is briefly in no group. */
#define NO_GROUP_MS 1000u

static bool mark(struct loop *l, struct bytes value)
{
    struct topo_item_put put = {.name = MARK, .value = value};
    return loop__propose(l, &l->forming, TOPO_CONFIG_SET, &put);
}

struct seat {
    const struct topo_node *node;
    struct place place;
    uint32_t primaries_in_zone;
};

static int by_number(const void *a, const void *b)
{
    const struct seat *x = a, *y = b;
    return x->node->number < y->node->number ? -1 : 1;
}

/* Returns the penalty for shared zones and machines that a node at `place` would have in seat i,
 * against the rest of that seat's group. A seat is a position in the initial layout; seat i is
 * in group i % primaries. */
static uint32_t overlap_at(const struct seat *seats, uint32_t count, uint32_t primaries, uint32_t i,
                           struct place place)
{
    uint32_t sum = 0;
    for (uint32_t k = i % primaries; k < count; k += primaries)
        if (k != i) sum += place_overlap(place, seats[k].place);
    return sum;
}

/* Gives each primary's position to a node of the zone that has the fewest primaries so far. Among
 * equals the oldest node wins. */
static void seat_primaries(struct seat *seats, uint32_t count, uint32_t primaries)
{
    for (uint32_t i = 0; i < primaries; i++) {
        uint32_t best = i;
        for (uint32_t k = i; k < count; k++)
            if (seats[k].primaries_in_zone < seats[best].primaries_in_zone) best = k;
        struct seat chosen = seats[best];
        memmove(&seats[i + 1], &seats[i], (best - i) * sizeof *seats);
        seats[i] = chosen;
        for (uint32_t k = i + 1; k < count; k++)
            seats[k].primaries_in_zone += seats[k].place.zone == chosen.place.zone;
    }
}

/* Swaps nodes between positions (seats) of the initial layout, as long as that reduces the shared
 * zones and machines within groups. The positions before `first` are left alone. */
static void spread(struct seat *seats, uint32_t count, uint32_t primaries, uint32_t first)
{
    for (bool better = true; better;) {
        better = false;
        for (uint32_t i = primaries; i < count; i++) {
            uint32_t own = overlap_at(seats, count, primaries, i, seats[i].place);
            for (uint32_t k = count; k-- > first && own > 0;) {
                struct seat a = seats[i], b = seats[k];
                if (k % primaries == i % primaries) continue;
                uint32_t there = overlap_at(seats, count, primaries, i, b.place);
                if (there + overlap_at(seats, count, primaries, k, a.place) >=
                    own + overlap_at(seats, count, primaries, k, b.place))
                    continue;
                seats[i] = b;
                seats[k] = a;
                own = there;
                better = true;
            }
        }
    }
}

/* Returns true if the node can be given a role. Being in the topology is not enough: it needs
 * its own group until it has finished joining, which its link shows. Its vitals must have
 * arrived too, because they name its machine. */
static bool is_ready(const struct loop *l, const struct topo_node *node)
{
    if (!loop__is_me(l, node->info.id) && !peers__is_linked(l, node->info.id)) return false;
    return gossip_vitals(l->gossip, node->info.id) != NULL;
}

static uint32_t primaries_among(const struct loop *l, uint32_t count)
{
    uint32_t primaries = count / (l->settings.initial_replicas + 1);
    return primaries > 0 ? primaries : 1;
}

/* Assigns the `count` oldest nodes that have not failed to the positions of the initial layout,
 * once all of them are ready. */
static void choose_seats(struct loop *l, uint32_t count)
{
    const struct topology *t = loop__topology(l);
    size_t bytes = topology_nodes(t) * sizeof(struct seat);
    struct seat *seats = mem_alloc(MEM_CLUSTER, bytes);
    uint32_t seated = 0, ready = 0;
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        const struct topo_node *node = topology_node_at(t, i);
        if ((node->info.flags & TOPO_NODE_WITNESS) == 0 && !node->down)
            seats[seated++] = (struct seat){.node = node, .place = health__place(l, node->info.id)};
    }
    qsort(seats, seated, sizeof seats[0], by_number);
    while (ready < seated && is_ready(l, seats[ready].node))
        ready++;
    if (ready >= count) {
        struct buf value = {.tag = MEM_CLUSTER};
        seat_primaries(seats, count, primaries_among(l, count));
        spread(seats, count, primaries_among(l, count), primaries_among(l, count));
        spread(seats, count, primaries_among(l, count), 0);
        buf_addf(&value, SEATS);
        for (uint32_t i = 0; i < count; i++)
            buf_addf(&value, "%s", topo_id_hex(seats[i].node->info.id).text);
        if (value.len == strlen(SEATS) + (size_t)count * SEAT_BYTES)
            (void)mark(l, buf_bytes(&value));
        buf_free(&value);
    }
    mem_free(MEM_CLUSTER, seats, bytes);
}

/* The initial layout as the topology item lists it: one node id for each position (seat). */
struct layout {
    const uint8_t *ids;
    uint32_t count, primaries;
};

static struct layout layout_of(const struct loop *l, struct bytes value)
{
    size_t word = strlen(SEATS);
    if (value.len < word || memcmp(value.data, SEATS, word) != 0) return (struct layout){0};
    uint32_t count = (uint32_t)((value.len - word) / SEAT_BYTES);
    return (struct layout){value.data + word, count, primaries_among(l, count)};
}

/* Returns the node at position i of the initial layout, or NULL if it has left the cluster. */
static const struct topo_node *seated_node(const struct topology *t, const struct layout *y,
                                           uint32_t i)
{
    struct topo_id id;
    return topo_id_parse(bytes_view(y->ids + (size_t)i * SEAT_BYTES, SEAT_BYTES), &id)
               ? topology_node_find(t, id)
               : NULL;
}

/* Returns the node that acts as primary for position i of the initial layout: the first node of
 * that position's group that is still in the cluster, or else of the following group. Returns NULL
 * if all nodes have left. */
static const struct topo_node *head_of(const struct topology *t, const struct layout *y, uint32_t i)
{
    for (uint32_t next = 0; next < y->primaries; next++)
        for (uint32_t k = (i + next) % y->primaries; k < y->count; k += y->primaries)
            if (seated_node(t, y, k) != NULL) return seated_node(t, y, k);
    return NULL;
}

/* Proposes the next entry of the initial layout. Replicas are added before slots, so the cluster
 * serves only when everything is in place. Returns false if nothing is left to do. */
static bool deal_next(struct loop *l, const struct layout *y)
{
    const struct topology *t = loop__topology(l);
    for (uint32_t i = y->count; i-- > 0;) {
        const struct topo_node *head = head_of(t, y, i), *node = seated_node(t, y, i);
        if (head == NULL) return false;
        const struct topo_group *g = topology_group_of(t, head->info.id);
        if (g == NULL) return true; /* The node will create its group soon. */
        if (i >= y->primaries) {
            if (node == NULL || topology_group_of(t, node->info.id) == g) continue;
            struct topo_replica_add add = {.group = g->id, .node = node->info.id};
            (void)loop__propose(l, &l->forming, TOPO_REPLICA_ADD, &add);
            return true;
        }
        struct topo_range range = {(uint16_t)(i * SLOT_COUNT / y->primaries),
                                   (uint16_t)((i + 1) * SLOT_COUNT / y->primaries - 1)};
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
    if (l->forming.busy || (state != NULL && bytes_is(state->value, OVER))) return;
    struct layout layout = state != NULL ? layout_of(l, state->value) : (struct layout){0};
    if (layout.count > 0) {
        if (!deal_next(l, &layout) && mark(l, BYTES_LIT(OVER)))
            log_notice("cluster", "slots and replicas were assigned to the first %u{count} nodes",
                       layout.count);
    } else if (topology_nodes(t) < count) {
        return;
    } else if (state == NULL && topology_next_range(t, 0, &range, &owner)) {
        (void)mark(l, BYTES_LIT(OVER));
    } else if (seeds__may_lead_to_cluster(l)) {
        return; /* Even for a cluster of one, the node meets its seeds first. */
    } else if (state == NULL) {
        (void)mark(l, BYTES_LIT(BEGUN));
    } else {
        choose_seats(l, count);
    }
}

enum membership_layout membership_layout(const struct loop *l, uint32_t *replicas_out)
{
    const struct topo_item *state = topology_item_find(loop__topology(l), TOPO_CONFIG, 0, MARK);
    *replicas_out = l->settings.initial_replicas;
    if (l->settings.initial_nodes == 0 || state == NULL) return LAYOUT_NONE;
    return bytes_is(state->value, OVER) ? LAYOUT_OVER : LAYOUT_BEGUN;
}

static void make_own_group(struct loop *l)
{
    struct topo_group_create create = {.mode = TOPO_ASYNC,
                                       .min_isr = 1,
                                       .primary = {ctl_me(l->ctl), ctl_listed_incarnation(l->ctl)}};
    rng_secret(create.group.bytes, sizeof create.group.bytes);
    (void)loop__propose(l, &l->forming, TOPO_GROUP_CREATE, &create);
}

void form__tick(struct loop *l)
{
    uint32_t count = l->settings.initial_nodes;
    if (ctl_listed_incarnation(l->ctl) == 0) return;
    if (loop__own_group(l) != NULL) l->in_group_ms = l->now_ms;
    if (l->now_ms - l->in_group_ms >= NO_GROUP_MS && l->data_loaded && !l->opts.has_keys())
        make_own_group(l);
    if (count > 0 && l->data_loaded && loop__leads(l)) form(l, count);
}
