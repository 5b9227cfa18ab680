/* cluster/membership/peers.c: keeps the list of peers and their bus links in line with the
 * topology, on the control thread. The bus gets the address of every node of the topology, and a
 * link with any other node is closed after a short while. */
#include "cluster/control/loop_priv.h"
#include "shard/base/crc.h"
#include "shard/base/log.h"
#include "shard/rt/sock.h"

/* The delay before dialling a new node. Until it has finished joining it would reject us as
 * another cluster, so it gets time to dial first. */
#define NEWCOMER_MS 2000u
/* A link to a node outside the topology stays open this long, so that a forgotten node can learn
 * that it was forgotten. */
#define GUEST_MS 3000u

static int compare_peer(const void *key, const void *element)
{
    const struct peer *p = element;
    return topo_id_compare(*(const struct topo_id *)key, p->id);
}

struct peer *peers__find(const struct loop *l, struct topo_id id)
{
    bool found;
    uint32_t at = topology__list_find(&l->peers, &id, compare_peer, &found);
    return found ? l->peers.at[at] : NULL;
}

struct peer *peers__by_raft_id(const struct loop *l, uint64_t raft_id)
{
    for (uint32_t i = 0; i < l->peers.count && raft_id != 0; i++) {
        struct peer *p = l->peers.at[i];
        if (p->raft_id == raft_id) return p;
    }
    return NULL;
}

struct peer *peers__note(struct loop *l, struct topo_id id)
{
    bool found;
    uint32_t at = topology__list_find(&l->peers, &id, compare_peer, &found);
    if (!found) {
        if (!topology__list_room(&l->peers)) return NULL;
        struct peer *fresh = mem_zalloc(MEM_CLUSTER, sizeof *fresh);
        fresh->id = id;
        buf_init(&fresh->suspects, MEM_CLUSTER);
        buf_init(&fresh->reach.cut, MEM_CLUSTER);
        buf_init(&fresh->snapshot, MEM_CLUSTER);
        topology__list_insert(&l->peers, at, fresh);
    }
    struct peer *p = l->peers.at[at];
    p->drop_at_ms = l->now_ms + GUEST_MS;
    l->peers_pending |= !p->listed;
    return p;
}

bool peers__is_linked(const struct loop *l, struct topo_id id)
{
    const struct bus_node *node = l->bus != NULL ? bus_find(l->bus, id) : NULL;
    return node != NULL && loop__is_ours(l, node);
}

static void drop(struct loop *l, uint32_t at)
{
    struct peer *p = l->peers.at[at];
    if (l->bus != NULL) bus_peer_remove(l->bus, p->id);
    topology__list_remove(&l->peers, at);
    buf_free(&p->suspects);
    buf_free(&p->reach.cut);
    buf_free(&p->snapshot);
    mem_free(MEM_CLUSTER, p, sizeof *p);
}

void peers__drop_all(struct loop *l)
{
    while (l->peers.count > 0)
        drop(l, l->peers.count - 1);
    mem_free(MEM_CLUSTER, l->peers.at, l->peers.room * sizeof *l->peers.at);
    l->peers = (struct topology_list){0};
}

void peers__take_fixed(struct loop *l, const struct rl_members *members)
{
    for (uint32_t i = 0; i < members->count; i++) {
        const struct rl_member *m = &members->at[i];
        const char *at = strchr(m->address, '@');
        struct topo_id node;
        if (m->id == l->opts.id || at == NULL ||
            !topo_id_parse(bytes_view(m->address, (size_t)(at - m->address)), &node))
            continue;
        struct peer *p = peers__note(l, node);
        enum rc rc = p != NULL ? bus_peer_add(l->bus, node, at + 1) : RC_NOMEM;
        if (rc != RC_OK)
            log_warning("cluster", "no link to %s{address}: %s{error}", m->address, rc_text(rc));
        if (p == NULL) continue;
        p->listed = true;
        p->raft_id = m->id;
    }
}

static void list(struct loop *l, struct peer *p, const struct topo_node *node, bool dial_now)
{
    uint32_t address_crc = crc32c(node->info.bus_port, node->info.ip.data, node->info.ip.len);
    if (p->number != node->number) {
        p->number = p->raft_id = node->number;
        p->heard_ms = l->now_ms;
        p->newcomer_until_ms = l->now_ms + NEWCOMER_MS;
        p->dial_at_ms = dial_now ? l->now_ms : p->newcomer_until_ms;
    }
    if (p->dial_at_ms == 0 && p->address_crc != address_crc) p->dial_at_ms = l->now_ms;
    p->address_crc = address_crc;
    p->listed = true;
}

static void unlist(const struct loop *l, struct peer *p)
{
    if (p->listed) p->drop_at_ms = l->now_ms + GUEST_MS;
    p->listed = false;
}

/* Updates the peers from the topology. Both lists are sorted by id, so one pass merges them. */
void peers__take_topology(struct loop *l, bool dial_now)
{
    const struct topology *t = loop__topology(l);
    uint32_t nodes = ctl_is_forgotten(l->ctl) ? 0 : topology_nodes(t), at = 0;
    for (uint32_t i = 0; i < nodes; i++) {
        const struct topo_node *node = topology_node_at(t, i);
        const struct topo_id *id = &node->info.id;
        if (loop__is_me(l, *id)) continue;
        while (at < l->peers.count && compare_peer(id, l->peers.at[at]) > 0)
            unlist(l, l->peers.at[at++]);
        bool known = at < l->peers.count && compare_peer(id, l->peers.at[at]) == 0;
        if (known || peers__note(l, *id) != NULL) list(l, l->peers.at[at++], node, dial_now);
    }
    while (at < l->peers.count)
        unlist(l, l->peers.at[at++]);
    l->peers_pending = true;
    peers__tick(l);
}

static void dial(struct loop *l, struct peer *p)
{
    const struct topo_node *node = topology_node_find(loop__topology(l), p->id);
    p->dial_at_ms = 0;
    if (node == NULL) return;
    /* The bus refuses a host name. node/cluster/member/discover.c resolves it and gives the bus the
     * address. */
    enum rc rc =
        bus_peer_add(l->bus, p->id, bus_address_of(node->info.ip, node->info.bus_port).text);
    (void)rc;
}

void peers__tick(struct loop *l)
{
    if (!l->peers_pending) return;
    l->peers_pending = false;
    for (uint32_t i = l->peers.count; i-- > 0;) {
        struct peer *p = l->peers.at[i];
        l->peers_pending |= !p->listed || p->dial_at_ms != 0;
        if (p->listed) {
            if (p->dial_at_ms != 0 && (l->now_ms >= p->dial_at_ms || peers__is_linked(l, p->id)))
                dial(l, p);
        } else if (l->now_ms >= p->drop_at_ms || (p->number != 0 && !peers__is_linked(l, p->id))) {
            drop(l, i);
        }
    }
}

/* ---- finding this node's IP address, if none is configured */

/* Returns the local address of the link if the bus listens on it. Otherwise returns the bind
 * address with the widest scope. */
static const char *reachable_ip(const struct bus_opts *bus, const char *local_ip)
{
    const char *best = "";
    for (uint32_t i = 0; i < bus->binds_count; i++) {
        const char *bind = bus->binds[i] + (bus->binds[i][0] == '-');
        if (sock_scope_of(bind) == SOCK_ANY || strcmp(bind, local_ip) == 0) return local_ip;
        if (sock_scope_of(bind) > sock_scope_of(best)) best = bind;
    }
    return best[0] != '\0' ? best : local_ip;
}

void peers__learn_ip(struct loop *l, struct topo_id by_link_with)
{
    const struct bus_node *node = bus_find(l->bus, by_link_with);
    if (l->knows_ip || node == NULL || node->local_ip[0] == '\0') return;
    const char *ip = reachable_ip(&l->opts.bus, node->local_ip);
    ctl_set_found_ip(l->ctl, ip);
    /* After a loopback address, a link to another machine may still reveal a better one. */
    l->knows_ip = sock_scope_of(ip) != SOCK_LOOPBACK;
}
