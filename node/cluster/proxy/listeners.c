/* node/cluster/proxy/listeners.c: proxy-mode clients that need messages from other nodes: subscribers and
 * clients with CLIENT TRACKING. It runs on the client's worker. A subscriber keeps a channel open
 * to every node. While a node has such a channel, it broadcasts its keyspace events and sharded
 * messages (node/requests/pubsub/broadcast.c).
 *
 * For a client with CLIENT TRACKING, its connections on other nodes (peers) track the keys, and
 * send invalidations back on the channels. Whenever one may have been lost, the client is told to
 * drop its whole cache. */
#include "engines/search/aggregate/cursors.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/requests/pubsub/subscribers.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/crc.h"
#include "shard/cmd/scan_args.h"

static _Atomic uint32_t listening_peers;

bool proxy_has_listeners(void)
{
    return atomic_load_explicit(&listening_peers, memory_order_relaxed) > 0;
}

void listeners__set_peer(struct proxy_client *p, bool listens)
{
    if (p->peer.listens != listens) listening_peers += listens ? 1 : UINT32_MAX;
    p->peer.listens = listens;
}

static bool tracks_prefixes(const struct conn *c)
{
    return tracking_of(c) != NULL && (tracking_of(c)->how & TRACKING_BCAST);
}

/* True if another node still tracks keys by the client's earlier options. */
static bool has_old_tracking(const struct conn *c)
{
    uint64_t version = tracking_of(c) != NULL ? tracking_of(c)->version : 0;
    for (const struct upstream *u = proxy__of(c) != NULL ? proxy__of(c)->upstreams : NULL;
         u != NULL; u = u->next)
        if (u->tracking != 0 && u->tracking != version) return true;
    return false;
}

bool listeners__review(struct conn *c)
{
    bool begins = channel_any(c) && !proxy__client(c)->listens;
    if (begins) proxy__of(c)->listens = true;
    return begins || tracks_prefixes(c) || has_old_tracking(c);
}

/* Keeps a subscriber's channels to all nodes open. This covers nodes that have joined or come back,
 * and clients that subscribed before proxy mode was switched on. */
void listeners__cron(struct conn *c)
{
    const struct worker *w = c->worker;
    if (!(c->flags & CONN_INSPECTED) || conn_is_peer(c) || node.stopping) return;
    route__note_address(c);
    if (!proxy_is_one_address(c) || !(channel_any(c) || tracks_prefixes(c))) return;
    (void)listeners__review(c);
    for (uint32_t i = 0; i < w->map->nodes_count; i++)
        if (i != w->map_me && !w->map->nodes[i].down)
            (void)upstream__keep_reported(proxy__client(c), w->map->nodes[i].info.id);
}

static void drop_cache(struct conn *c, void *with_peers)
{
    if (tracking_of(c) != NULL &&
        (conn_is_peer(c) ? *(bool *)with_peers : route__is_one_address(c)))
        tracking_report(c, bytes_view(NULL, 0));
}

/* Returns a checksum of the slots that move key by key from or to this node's group. */
static uint64_t own_marks(const struct worker *w)
{
    const struct slotmap *m = w->map;
    uint16_t own = m->nodes[w->map_me].group;
    uint64_t sum = 0;
    for (uint32_t i = 0; i < m->marks_count; i++) {
        uint16_t target = slotmap_group_find(m, m->marks[i].migrating_to);
        if (target != SLOTMAP_NONE && (target == own || m->group_of[m->marks[i].slot] == own))
            sum = crc64(sum + 1, &m->marks[i].slot, sizeof m->marks[i].slot);
    }
    return sum;
}

/* Invalidates the tracking clients' caches when a slot gets a new primary, because that node does
 * not know which clients have read the slot's keys. While a slot moves key by key, the same holds for
 * the keys that were absent, which are then created on the other node. */
void listeners__follow_map(struct worker *w)
{
    struct proxy_worker *pw = module_state(w, proxy);
    if (likely(pw->map_version == w->map_version) || w->map == NULL) return;
    uint64_t layout = peer__layout(w->map), marks = own_marks(w);
    bool has_new_marks = marks != pw->marks;
    if ((layout != pw->layout || has_new_marks) && tracking_clients > 0)
        worker_each_conn(w, drop_cache, &has_new_marks);
    pw->marks = marks;
    pw->map_version = w->map_version;
    pw->map_seen_ms = clock_now_ms();
    pw->layout = layout;
    scan_tag = (uint32_t)(hash_bytes(BYTES_LIT("scan")) % (SCAN_TAGS - 1) + 1);
    scan_tagged_access = w->map->level >= LEVEL_0_4 ? ACCESS_ONE_ADDRESS : 0;
    written__follow_map(w);
    search_cursor_origin = route__cursor_origin(w->map->nodes[w->map_me].info.id);
}
