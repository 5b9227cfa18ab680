/* node/cluster/member/cluster.c: distributes slot maps to the workers, and checks requests against
 * them. The control thread publishes a map and raises a version; each worker compares that
 * version once per event-loop iteration and takes a reference to the new map. */
#include "node/cluster/member/cluster.h"

#include <stdio.h>

#include "node/cluster/member/bus.h"
#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/member/group.h"
#include "node/cluster/member/links.h"
#include "node/cluster/member/sizes.h"
#include "node/cluster/member/watchdog.h"
#include "node/cluster/migration/migration.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/claims.h"
#include "shard/base/log.h"
#include "shard/script/script.h"

_Atomic uint64_t cluster_map_version;
struct cluster_proxy cluster_proxy;

/* The newest slot map. The lock is held only to swap it or take a reference. */
static struct {
    pthread_mutex_t lock;
    struct slotmap *map;
    uint16_t me;
} newest = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- Publishing slot maps and taking them up. */

void cluster__raise_version(void)
{
    module_use(MODULE_cluster);
    atomic_fetch_add_explicit(&cluster_map_version, 1, memory_order_release);
}

void cluster__on_map(void *ctx, struct slotmap *map, uint16_t me)
{
    (void)ctx;
    if (!config.cluster_enabled) {
        slotmap_release(map);
        return;
    }
    node.shared.has_old_members = map->level < LEVEL_0_4;
    (void)pthread_mutex_lock(&newest.lock);
    struct slotmap *old = newest.map;
    newest.map = map;
    newest.me = me;
    (void)pthread_mutex_unlock(&newest.lock);
    slotmap_release(old);
    cluster__raise_version();
    migration_wake();
}

void cluster__drop_map(void)
{
    (void)pthread_mutex_lock(&newest.lock);
    slotmap_release(newest.map);
    newest.map = NULL;
    (void)pthread_mutex_unlock(&newest.lock);
}

void cluster__notify_worker0(void)
{
    cluster__raise_version();
    struct io *io = node.workers[0]->shard.io;
    io->ops->wake(io); /* The next event-loop iteration sees the new version. */
}

static void take_map(struct worker *w)
{
    slotmap_release(w->map);
    (void)pthread_mutex_lock(&newest.lock);
    w->map_version = atomic_load_explicit(&cluster_map_version, memory_order_relaxed);
    w->map = newest.map != NULL ? slotmap_hold(newest.map) : NULL;
    w->map_me = newest.me;
    (void)pthread_mutex_unlock(&newest.lock);
    sizes__measure(w);
    /* A version change may also mean that the control thread has answers for worker 0, since both
     * use the same counter. */
    if (w->index == 0) cluster__take_answers(w);
}

void cluster__begin_iteration(struct worker *w)
{
    if (w->map != NULL) watchdog_answer(w);
    if (unlikely(w->map_version !=
                 atomic_load_explicit(&cluster_map_version, memory_order_acquire)))
        take_map(w);
}

/* ---- Using the cluster settings. */

void cluster_self(struct ctl_self *out)
{
    uint32_t port = cluster_opts.announce_port != 0 ? cluster_opts.announce_port : config.port;
    uint32_t tls = cluster_opts.announce_tls_port;
    uint32_t bus = cluster_opts.announce_bus_port;
    *out =
        (struct ctl_self){.ip = bytes_of(cluster_opts.announce_ip),
                          .hostname = bytes_of(cluster_opts.announce_hostname),
                          .zone = bytes_of(cluster_opts.zone),
                          .flags = (cluster_opts.witness ? TOPO_NODE_WITNESS : 0) |
                                   (cluster_group_settings.no_failover ? TOPO_NODE_NOFAILOVER : 0),
                          .port = (uint16_t)port,
                          .tls_port = (uint16_t)(tls != 0 ? tls : config.tls_port),
                          .bus_port = bus != 0 ? (uint16_t)bus : cluster_bus_port()};
}

bool cluster_settings_fit(void)
{
    uint32_t port = config.port != 0 ? config.port : config.tls_port;
    if (!config.cluster_enabled &&
        (cluster_opts.seeds_count > 0 || cluster_opts.initial_nodes > 0)) {
        log_warning("start", "cluster-join and cluster-initial-nodes need cluster-enabled yes");
        return false;
    }
    if (config.cluster_enabled && cluster_opts.endpoint == CLUSTER_BY_HOSTNAME &&
        cluster_opts.announce_hostname[0] == '\0')
        log_warning("start",
                    "cluster-preferred-endpoint-type is hostname: set cluster-announce-hostname, "
                    "or clients are told '?' as the address of this node");
    if (!config.cluster_enabled || cluster_opts.port != 0 || port <= 55535) return true;
    log_warning(
        "start",
        "port %u{port} is too high for cluster mode: the cluster bus port is 10,000 above it. "
        "Choose a port up to 55535, or set cluster-port",
        port);
    return false;
}

/* ---- Counting keys. */

uint64_t cluster_keys(void)
{
    uint64_t keys = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        for (uint32_t db = 0; db < config.databases; db++)
            keys += db_count(node.workers[i]->shard.ks, (uint8_t)db);
    return keys;
}

uint64_t cluster_slot_keys(const struct shard *s, uint16_t slot)
{
    struct db_slot_stats stats;
    db_slot_stats(s->ks, slot, &stats);
    return stats.keys;
}

/* ---- Checking requests against the slot map. */

struct route_rules cluster_rules(void)
{
    return (struct route_rules){.full_coverage = cluster_opts.full_coverage,
                                .reads_when_down = cluster_opts.reads_when_down,
                                .cross_slot = cluster_crosses_slots()};
}

bool cluster_crosses_slots(void)
{
    return cluster_opts.cross_slot || cluster_opts.proxy_splits_multi;
}

bool cluster_is_primary(const struct worker *w)
{
    return !slotmap_is_replica(w->map, w->map_me);
}

bool cluster_has_other_groups(const struct worker *w)
{
    uint16_t group = w->map->nodes[w->map_me].group;
    return w->map->marks_count > 0 ||
           w->map->slots_count > (group != SLOTMAP_NONE ? w->map->groups[group].slots_count : 0u);
}

/* The import of a standby writes many slots at once, and keeps its primaries in step by itself. */
static bool feeds_standby(const struct conn *c)
{
    return c != NULL && c->module[CONN_MODULE(site)] != NULL;
}

/* Returns why this node may not run a request although it owns the request's keys, or NULL if it
 * may. */
static const char *refused(struct worker *w, const struct conn *c, const struct request *rq)
{
    if (fence_is_closed() && fence_holds(w, rq)) return FENCE_ERROR;
    if (unlikely(rq->spec->any_key != NULL) && rq->spec->any_key(rq->argv, rq->argc) &&
        (cluster_has_other_groups(w) || !cluster_crosses_slots()))
        return "ERR BY option of SORT denied in cluster mode when keys formed by the pattern may "
               "be in different slots, and so is GET";
    if (unlikely(rq->spec->opcode == OP_SWAPDB) && cluster_has_other_groups(w) && !feeds_standby(c))
        return "ERR SWAPDB is not allowed in a cluster of several primaries, which cannot all "
               "swap at one moment";
    return NULL;
}

const char *cluster_refuses(const struct request *rq)
{
    struct worker *w = worker_self();
    return w->map != NULL ? refused(w, NULL, rq) : NULL;
}

static enum route route(struct worker *w, const struct request *rq, uint16_t *slot_out)
{
    const struct cmd_spec *spec = rq->spec;
    struct route_rules rules = cluster_rules();
    bool writes = (spec->flags & CMD_WRITE) != 0;
    if (spec->keys.first > 0 && spec->keys.last == spec->keys.first &&
        !(spec->flags & CMD_MOVABLE_KEYS) && !(spec->key_flags & KEY_NOT_KEY)) {
        *slot_out = rq->key.slot;
        return route_slots(w->map, w->map_me, &rules, slot_out, 1, writes);
    }
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint16_t *slots = arena_alloc(&w->args, rq->argc * sizeof *slots);
    uint32_t n = spec_key_positions(spec, rq->argv, rq->argc, at);
    /* For ZUNIONSTORE and similar commands, check the destination key last, as Redis does. */
    uint32_t turn =
        spec->keys.first == 1 && spec->key_specs_count == 2 && spec->key_specs[1].keynum;
    for (uint32_t i = 0; i < n; i++)
        slots[i] = cluster_slot_of(spec, rq->argv[at[(i + turn) % n]]);
    /* A request without keys may run on any node. */
    enum route r = n == 0 ? ROUTE_HERE : route_slots(w->map, w->map_me, &rules, slots, n, writes);
    if (n > 0) *slot_out = slots[0];
    arena_rewind(&w->args, mark);
    return r;
}

/* Routes a command inside a script or EXEC. migration_admit() has admitted the script or EXEC as
 * a whole, so a slot that is being imported counts as local. */
static enum route route_inside(struct worker *w, const struct request *rq, uint16_t *slot_out)
{
    enum route r = cluster_is_ruled_channel(rq) ? ROUTE_HERE : route(w, rq, slot_out);
    return r == ROUTE_MOVED && migration_is_importing(w, *slot_out) ? ROUTE_HERE : r;
}

struct cluster_client cluster_client_of(const struct conn *c)
{
    return (struct cluster_client){.endpoint = (enum cluster_endpoint)cluster_opts.endpoint,
                                   .tls = (c->flags & CONN_TLS) != 0};
}

void cluster_reply_route(const struct conn *c, enum route r, uint16_t slot, struct reply *reply)
{
    const struct slotmap *m = c->worker->map;
    if ((c->flags & CONN_TXN) && (r == ROUTE_MOVED || r == ROUTE_ASK))
        cluster_proxy.reply_in_txn(c, slot, reply);
    else
        route_reply(r, m, slot, cluster_client_of(c), reply);
}

/* True if the command is routed by hash slot. For a proxy-mode client a shard channel belongs to no
 * node, so pub/sub commands are not. */
static bool has_slots(const struct conn *c, const struct cmd_spec *spec)
{
    if (unlikely(spec->flags & CMD_PUBSUB) && proxy_is_one_address(c)) return false;
    return spec->keys.first > 0 || spec->key_specs_count > 0;
}

/* Returns true if the request should wait instead of getting CLUSTERDOWN. A restarted node is
 * confirmed by the Raft log within moments, and can then serve or redirect. The wait is limited
 * like that of a primary without a lease. */
static bool awaits_confirmation(const struct worker *w, enum route r)
{
    return w->map->unconfirmed && (r == ROUTE_DOWN || r == ROUTE_DOWN_WRITE) &&
           !cluster_group_refusing;
}

enum admission cluster_admit(struct conn *c, const struct request *rq, struct reply *reply)
{
    struct worker *w = c->worker;
    const struct cmd_spec *spec = rq->spec;
    bool has_keys = has_slots(c, spec);
    if (!has_keys && (spec->flags & CMD_WRITE) == 0) return ADMISSION_RUN;
    uint16_t slot = 0;
    enum route r = has_keys ? route(w, rq, &slot) : ROUTE_HERE;
    if (likely(r == ROUTE_HERE)) {
        const char *error = refused(w, c, rq);
        if (likely(error == NULL)) return ADMISSION_RUN;
        reply_error(reply, error);
    } else if (awaits_confirmation(w, r)) {
        flow_postpone(c);
        return ADMISSION_WAIT;
    } else {
        cluster_reply_route(c, r, slot, reply);
        stat_bump(&w->shard.cmd_stats[spec->id].rejected, 1);
    }
    return ADMISSION_REFUSED;
}

const char *cluster_refuses_script(const struct request *rq, uint16_t *slot)
{
    struct worker *w = worker_self();
    if (likely(w->map == NULL)) return NULL;
    uint16_t own = SLOTMAP_NONE;
    const char *why = migration_moving[w->index] ? migration_refuses_script(w, rq) : NULL;
    if (fence_is_closed() && fence_holds(w, rq)) return "-" FENCE_ERROR;
    if (why == NULL && unlikely(claims.parts > 0) &&
        (w->running == NULL || !(w->running->flags & CONN_TXN)))
        why = claims_refuse_call(w, rq);
    if (why != NULL) return why;
    if (rq->spec->keys.first == 0 && rq->spec->key_specs_count == 0) return NULL;
    switch (route_inside(w, rq, &own)) {
    case ROUTE_HERE:
        break;
    case ROUTE_DOWN_WRITE:
        return "Script attempted to execute a write command while the cluster is down and readonly";
    case ROUTE_DOWN:
        return "Script attempted to execute a command while the cluster is down";
    case ROUTE_UNSERVED:
        /* A node that has yet to join has run nothing, so its clients may try again. */
        if ((rq->access & ACCESS_ONE_ADDRESS) && w->map->slots_count == 0)
            return "-CLUSTERDOWN Hash slot not served";
        return "Script attempted to access a slot not served";
    case ROUTE_CROSSSLOT:
    case ROUTE_ASK:
    case ROUTE_MOVED:
        return "Script attempted to access a non local key in a cluster node";
    }
    if (slot == NULL || own == SLOTMAP_NONE || cluster_crosses_slots()) return NULL;
    if (*slot == SCRIPT_NO_SLOT) *slot = own;
    return *slot == own ? NULL
                        : "Script attempted to access keys that do not hash to the same slot";
}

static_assert(SLOTMAP_NONE == UINT16_MAX, "EXEC begins with this slot");
bool cluster_admits_next(const struct conn *c, const struct request *rq, uint16_t *slot,
                         struct reply *reply)
{
    struct worker *w = c->worker;
    uint16_t own = *slot;
    /* The command may have been queued before CLUSTER ENABLE. */
    const char *refusal = refused(w, c, rq);
    if (unlikely(cluster_fence.since_ms != 0) && request_has_key(rq) &&
        rq->key.slot != slot_of_key(rq->argv[rq->spec->keys.first]))
        refusal = "TRYAGAIN The tag rules have changed since this transaction was queued";
    if (refusal != NULL) {
        reply_error(reply, refusal);
        return false;
    }
    if (!has_slots(c, rq->spec)) return true;
    enum route r = route_inside(w, rq, &own);
    if (r == ROUTE_HERE && *slot != SLOTMAP_NONE && own != *slot && !cluster_crosses_slots() &&
        !feeds_standby(c))
        r = ROUTE_CROSSSLOT;
    if (r != ROUTE_HERE) {
        cluster_reply_route(c, r, own, reply);
        return false;
    }
    *slot = own;
    return true;
}
