/* node/cluster/member/discover.c: finds nodes through DNS: the seeds of `cluster-join`, and nodes
 * without a link that announce a host name. A look-up may take seconds, so each round runs on a
 * thread of its own, and the control thread picks up the result in a later tick. A node that has
 * all the links it needs looks nothing up. */
#include <stdio.h>

#include "cluster/membership/membership.h"
#include "node/cluster/member/bus.h"
#include "node/cluster/member/cluster_priv.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/rt/sock.h"

/* The number of DNS rounds after startup that run at the short interval EAGER_MS. */
#define EAGER_ROUNDS 40u
#define EAGER_MS 250u
#define ROUND_MS 1000u
#define LOG_EVERY_MS 30000u
#define NODES_PER_ROUND 16u

struct lookup {
    struct cluster_seed name;
    struct topo_id node; /* All zeros for a seed. */
    bool is_address;     /* The node announces this name in place of an IP address. */
    struct bus_address found[MEMBERSHIP_SEEDS_MAX];
    uint32_t count;
};
enum round_state { IDLE, RESOLVING, RESOLVED };
static struct {
    /* While this is RESOLVING, the resolver thread owns the look-ups. */
    _Atomic enum round_state state;
    struct lookup at[CLUSTER_SEEDS_MAX + NODES_PER_ROUND];
    uint32_t count;
    uint32_t rounds, next_node;
    uint64_t next_ms, log_at_ms;
} lookups;

/* ---- on the resolver thread */

/* Inserts an address in sorted order. If there are too many, the smallest are kept, so every
 * node ends up with the same ones in whatever order DNS returned them. */
static void add_found(void *ctx, const char *ip)
{
    struct lookup *k = ctx;
    struct bus_address address = bus_address_of(bytes_of(ip), k->name.bus_port);
    for (uint32_t i = 0; i < k->count; i++) {
        struct bus_address kept = k->found[i];
        if (strcmp(address.text, kept.text) >= 0) continue;
        k->found[i] = address;
        address = kept;
    }
    if (k->count < COUNT_OF(k->found)) k->found[k->count++] = address;
}

static void *resolve_all(void *arg)
{
    for (struct lookup *k = lookups.at; k < lookups.at + lookups.count; k++)
        sock_resolve(k->name.host, cluster_bus_is_ipv6() ? SOCK_IPV6 : SOCK_IPV4, add_found, k);
    atomic_store(&lookups.state, RESOLVED);
    return arg;
}

/* ---- on the control thread */

/* Adds look-ups for the nodes that need one. Returns true if a needed link is missing. */
static bool add_lost_nodes(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    bool any = false;
    for (uint32_t i = 0; i < topology_nodes(t) && lookups.count < NODES_PER_ROUND; i++) {
        const struct topo_node_info *info =
            &topology_node_at(t, lookups.next_node++ % topology_nodes(t))->info;
        if (topo_id_equal(info->id, ctl_me(loop_ctl(l)))) continue;
        bool lost = loop_misses_link(l, info->id);
        any = any || lost;
        if (!lost && bus_peer_is_added(loop_bus(l), info->id)) continue;
        struct lookup *k = &lookups.at[lookups.count];
        *k = (struct lookup){.node = info->id, .name.bus_port = info->bus_port};
        (void)snprintf(k->name.host, sizeof k->name.host, "%.*s", (int)info->ip.len,
                       (const char *)info->ip.data);
        k->is_address = sock_scope_of(k->name.host) == SOCK_NO_ADDRESS;
        if (!k->is_address)
            (void)snprintf(k->name.host, sizeof k->name.host, "%.*s",
                           lost ? (int)info->hostname.len : 0, (const char *)info->hostname.data);
        if (k->name.host[0] != '\0') lookups.count++;
    }
    return any;
}

static void begin_round(struct loop *l)
{
    lookups.next_ms = loop_now_ms(l) + (lookups.rounds++ < EAGER_ROUNDS ? EAGER_MS : ROUND_MS);
    lookups.count = 0;
    bool needs_seeds = add_lost_nodes(l) || topology_nodes(ctl_topology(loop_ctl(l))) == 1;
    for (uint32_t i = 0; needs_seeds && i < cluster_opts.seeds_count; i++) {
        struct lookup *k = &lookups.at[lookups.count++];
        *k = (struct lookup){.name = cluster_opts.seeds[i]};
        if (k->name.bus_port == 0) k->name.bus_port = bus_port(loop_bus(l));
    }
    if (lookups.count == 0) return;
    atomic_store(&lookups.state, RESOLVING);
    if (thread_start("resolver", resolve_all, NULL, NULL) != 0) atomic_store(&lookups.state, IDLE);
}

/* Dials a resolved address. An announced host name may be meant for clients and lead elsewhere,
 * so it is tried in addition to the node's IP address, not instead of it. */
static void dial_node(struct loop *l, const struct lookup *k)
{
    if (k->count == 0 || topology_node_find(ctl_topology(loop_ctl(l)), k->node) == NULL) return;
    const char *address = k->found[lookups.rounds % k->count].text;
    enum rc rc = k->is_address ? bus_peer_add(loop_bus(l), k->node, address)
                               : bus_meet(loop_bus(l), address, 0);
    (void)rc; /* A failure is ignored, because the next round tries again. */
}

static uint32_t add_seeds(const struct lookup *k, struct bus_address *seeds, uint32_t count)
{
    for (uint32_t i = 0; i < k->count && count < MEMBERSHIP_SEEDS_MAX; i++) {
        uint32_t at = 0;
        while (at < count && strcmp(seeds[at].text, k->found[i].text) != 0)
            at++;
        if (at == count) seeds[count++] = k->found[i];
    }
    return count;
}

static void end_round(struct loop *l)
{
    struct bus_address seeds[MEMBERSHIP_SEEDS_MAX];
    uint32_t count = 0;
    bool complete = true;
    for (const struct lookup *k = lookups.at; k < lookups.at + lookups.count; k++) {
        if (k->count == 0 && loop_now_ms(l) >= lookups.log_at_ms) {
            lookups.log_at_ms = loop_now_ms(l) + LOG_EVERY_MS;
            log_notice(
                "cluster",
                "the name %s{host} has no address so far: it is looked up again every second",
                k->name.host);
        }
        if (topo_id_is_none(k->node)) {
            complete = complete && k->count > 0;
            count = add_seeds(k, seeds, count);
        } else {
            dial_node(l, k);
        }
    }
    if (count > 0) membership_try_seeds(l, seeds, count, complete);
    atomic_store(&lookups.state, IDLE);
}

static void tick(struct loop *l)
{
    enum round_state state = atomic_load(&lookups.state);
    if (state == RESOLVED) end_round(l);
    if (state == IDLE && loop_now_ms(l) >= lookups.next_ms && !ctl_is_forgotten(loop_ctl(l)))
        begin_round(l);
}

const struct loop_module cluster_discover_module = {.tick = tick};
