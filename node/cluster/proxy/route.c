/* node/cluster/proxy/route.c: where a request's keys are, when it may start, and which clients have their
 * requests forwarded. node/cluster/ways decides by these, on the client's worker. */
#include "engines/search/aggregate/cursors.h"
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/data/replication/group/client.h"
#include "node/requests/dispatch/admit.h"
#include "node/requests/pubsub/tracking.h"
#include "shard/base/crc.h"
#include "shard/base/scope.h"
#include "shard/rt/sock.h"
#include "shard/script/script.h"

uint32_t route__keys(struct arena *arena, const struct request *rq, uint32_t **at_out)
{
    *at_out = arena_alloc(arena, rq->argc * sizeof **at_out);
    return spec_key_positions(rq->spec, rq->argv, rq->argc, *at_out);
}

struct topo_id route__primary_of(const struct slotmap *m, uint16_t slot)
{
    const struct slotmap_group *owner = slotmap_owner(m, slot);
    return owner != NULL ? m->nodes[owner->primary].info.id : (struct topo_id){{0}};
}

void route__add_slot(const struct slotmap *m, struct whereabouts *keys, uint16_t slot)
{
    if (keys->slot == NO_SLOT) keys->slot = slot;
    keys->marked |= slotmap_marks(m, slot) != NULL;
    if (slot == keys->slot) return;
    keys->several = true;
    keys->apart |= m->group_of[slot] != m->group_of[keys->slot] || !cluster_crosses_slots();
}

void route__add_keys(struct worker *w, struct whereabouts *keys, const struct request *rq)
{
    if (likely(spec_is_simple(rq->spec, rq->argc) && !(rq->spec->key_flags & KEY_NOT_KEY))) {
        route__add_slot(w->map, keys, rq->key.slot);
        return;
    }
    if (rq->spec->keys.first == 0 && rq->spec->key_specs_count == 0) return;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *positions, count = route__keys(&w->args, rq, &positions);
    for (uint32_t i = 0; i < count && !keys->apart; i++)
        route__add_slot(w->map, keys, cluster_slot_of(rq->spec, rq->argv[positions[i]]));
    arena_rewind(&w->args, mark);
}

struct whereabouts route__home(const struct worker *w, struct bytes scope)
{
    const struct slotmap *m = w->map;
    uint16_t group = m->nodes[w->map_me].group;
    if (scope_is_tagged(scope)) return (struct whereabouts){.slot = slot_of_key(scope)};
    if (group != SLOTMAP_NONE && m->groups[group].slots_count > 0)
        return (struct whereabouts){.slot = slotmap_first_slot(m, &m->groups[group])};
    return m->ranges_count > 0 ? (struct whereabouts){.slot = m->ranges[0].first} : NOWHERE;
}

/* A migrating slot never counts as local. Its requests are forwarded even to this node itself, so
 * that the proxy handles any ASK and the client never sees it. */
bool route__is_local(const struct conn *c, struct whereabouts keys, bool writes)
{
    const struct worker *w = c->worker;
    if (keys.slot == NO_SLOT) return true;
    uint16_t group = w->map->group_of[keys.slot];
    if (keys.apart || keys.marked || group == SLOTMAP_NONE ||
        group != w->map->nodes[w->map_me].group)
        return false;
    return w->map->groups[group].primary == w->map_me || (c->session.readonly && !writes);
}

bool route__is_one_group(const struct slotmap *m)
{
    return m->marks_count == 0 &&
           (m->ranges_count == 0 ||
            slotmap_owner(m, m->ranges[0].first)->slots_count == m->slots_count);
}

bool route__covers_all_keys(const struct cmd_spec *spec)
{
    enum cmd_proxy via = spec->proxy;
    return via == VIA_ALL || via == VIA_ALL_SUM || via == VIA_ALL_JOIN || via == VIA_ALL_PICK ||
           via == VIA_SCAN;
}

uint16_t route__slot_of_listing(struct bytes scope, const struct request *rq)
{
    if (scope_is_tagged(scope)) return slot_of_key(scope);
    struct bytes pattern = rq->spec->proxy == VIA_ALL_JOIN && rq->argc == 2 ? rq->argv[1] : scope;
    for (uint32_t i = 2; rq->spec->proxy == VIA_SCAN && i + 1 < rq->argc; i += 2)
        if (bytes_is(rq->argv[i], "match")) pattern = rq->argv[i + 1];
    uint16_t slot;
    return slot_of_pattern(pattern, &slot) ? slot : NO_SLOT;
}

bool route__is_confined(const struct conn *c, const struct cmd_spec *spec)
{
    return route__covers_all_keys(spec) && spec->proxy != VIA_SCAN &&
           scope_is_tagged(workspace_scope(c)) &&
           slotmap_marks(c->worker->map, slot_of_key(workspace_scope(c))) == NULL;
}

bool route__flushes_first_db(const struct request *rq, uint8_t db)
{
    return rq->spec->opcode == OP_FLUSHALL || (rq->spec->opcode == OP_FLUSHDB && db == 0);
}

bool route__drops_indexes(struct bytes scope, const struct request *rq, uint8_t db)
{
    return route__flushes_first_db(rq, db) && catalog_has_flushable(scope);
}

const char *proxy_refuses_call(const struct worker *w, const struct request *rq)
{
    if (likely(!route__covers_all_keys(rq->spec))) return NULL;
    struct bytes scope = rq->access & ACCESS_SCOPED ? script_host.caller_scope() : BYTES_LIT("");
    uint16_t slot = route__slot_of_listing(scope, rq);
    if (route__drops_indexes(scope, rq, rq->key.db)) return FLUSH_ALONE;
    if (!cluster_has_other_groups(w) || (slot != NO_SLOT && slotmap_marks(w->map, slot) == NULL &&
                                         w->map->group_of[slot] == w->map->nodes[w->map_me].group))
        return NULL;
    return "ERR This command involves all primaries, and a script runs on one. Send it by itself";
}

bool route__loads_script(const struct cmd_spec *spec)
{
    return spec->proxy == VIA_SCRIPTS && spec->arity == 3; /* The other one is SCRIPT FLUSH. */
}

/* A script without flags may write, so it goes to the primary. */
bool route__writes(const struct request *rq)
{
    if (rq->spec->spread != SPREAD_SCRIPT) return rq->spec->flags & CMD_WRITE;
    return (rq->spec->flags & CMD_MAY_REPLICATE) && !script_says_no_writes(rq);
}

enum proxy_verdict route__refuse(struct conn *c, const struct request *rq, const char *error)
{
    dispatch_refuse(c, rq, error);
    return PROXY_TAKEN;
}

/* ---- Keeping the requests of a pipeline in order. */

bool route__only_applies(const struct conn *c)
{
    return proxy__of(c) != NULL && proxy__of(c)->jobs != NULL &&
           proxy__of(c)->last_job->only_applies;
}

/* Returns true if a request may be admitted before the client's earlier forwarded requests have
 * ended. Under strict order the job queue holds the request back until its turn (job.c), so it is
 * parsed only once. */
bool route__may_overlap(const struct conn *c)
{
    const struct proxy_client *p = proxy__of(c);
    const struct slotmap *m = c->worker->map;
    if (p == NULL || p->jobs == NULL) return false;
    if (p->last_job->only_applies) return true;
    return (p->last_job->flags & JOB_PIPELINED) && p->jobs->map == m && p->last_job->map == m &&
           (config.strict_order || p->unsent + p->inquiries == 0) && p->jobs_bytes < WINDOW_BYTES;
}

static void await_earlier(struct conn *c)
{
    if (config.strict_order && (proxy__of(c) == NULL || proxy__of(c)->jobs_bytes < WINDOW_BYTES))
        c->flags |= CONN_PARSES_FEW;
    conn_postpone(c, WAIT_ORDER);
}

bool route__may_start(struct conn *c, const struct request *rq, bool overlaps)
{
    if (c->pends_count > 0 && !overlaps) {
        await_earlier(c);
        return false;
    }
    if (unlikely(node.stopping)) {
        conn_postpone(c, WAIT_PAUSE); /* The shutdown closes the connection. */
        return false;
    }
    proxy__client(c)->writes = rq->spec->flags & MAY_WRITE;
    if (likely(!(c->flags & CONN_INSPECTED))) return true;
    struct request inspected = *rq;
    inspected.access |= ACCESS_FORWARDED;
    return admit_inspect(c, &inspected) == ADMISSION_RUN;
}

enum proxy_verdict route__after_jobs(struct conn *c, const struct request *rq)
{
    if (proxy__of(c) == NULL || proxy__of(c)->jobs == NULL || proxy_may_publish(c, rq))
        return PROXY_LOCAL;
    await_earlier(c);
    return PROXY_TAKEN;
}

/* ---- commands with keys */

bool route__may_block(const struct request *rq)
{
    enum cmd_spread spread = rq->spec->spread;
    return spread == SPREAD_WAIT || spread == SPREAD_WAIT_MOVE ||
           (spread == SPREAD_WAIT_READ && block_read_place(rq) != 0);
}

/* MAXLAG, AFTER and client-side caching need state that only this node or the primary has. */
bool route__may_use_replica(const struct conn *c)
{
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    return (fc == NULL || (fc->max_lag_ms == 0 && fc->after == NULL)) && tracking_of(c) == NULL;
}

uint32_t route__cursor_origin(struct topo_id id)
{
    return crc32c(0, &id, sizeof id) >> (32 - SEARCH_CURSOR_ORIGIN_BITS) | 1;
}

enum proxy_verdict route__to_node(struct conn *c, const struct request *rq, struct topo_id id)
{
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_job *j = job__new(c, 0, replies__first);
    (void)job__add_at(j, id, rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

job_merge *route__merge_of(const struct cmd_spec *spec)
{
    static job_merge *const merges[VIA_KINDS] = {
        [VIA_ALL] = replies__first,     [VIA_ALL_SUM] = replies__sum,
        [VIA_ALL_JOIN] = replies__keys, [VIA_ALL_PICK] = replies__any,
        [VIA_SCRIPTS] = replies__first, [VIA_CATALOG_SUM] = replies__workspace};
    return merges[spec->proxy];
}

/* ---- Which clients see the one address */

bool proxy_is_asked_for(const struct conn *c)
{
    return (proxy__of(c) != NULL && proxy__of(c)->on_proxy_port) || c->session.wants_proxy;
}

/* True if c's requests are forwarded instead of redirected. That includes a client in a workspace,
 * which cannot compute the slots of its prefixed keys. */
static bool wants_forwarding(const struct conn *c)
{
    return proxy_is_asked_for(c) || cluster_opts.mode == CLUSTER_MODE_PROXY ||
           workspace_is_bound(c);
}

static bool wants_own_node(const struct conn *c)
{
    return c->session.wants_node || (c->session.user == ACL_NODE && !c->session.wants_proxy);
}

/* True if a tag rule decides the slot of one of the request's keys. A cluster client computes a
 * different slot for such a key, so a redirect would not help it. */
bool route__has_ruled_key(struct worker *w, const struct request *rq)
{
    if (likely(slot_rules()->len == 0) || rq->argc == 0 || (rq->spec->key_flags & KEY_NOT_KEY))
        return false;
    struct arena_mark mark = arena_mark(&w->args);
    bool has = false;
    for (uint32_t *at, n = route__keys(&w->args, rq, &at); n > 0 && !has; n--)
        has = slot_is_ruled(rq->argv[at[n - 1]]);
    arena_rewind(&w->args, mark);
    return has;
}

bool route__is_proxied(const struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    /* A TXN is forwarded only as a whole (away.c). */
    if (c->flags & (CONN_TXN | CONN_PEER | CONN_LOCAL)) return false;
    /* A transaction stays in the mode in which its WATCH began. */
    if (p != NULL && p->watch.keys.slot != NO_SLOT) return true;
    return (wants_forwarding(c) || scope__forwards(c, rq) || (p != NULL && p->queues_ruled) ||
            route__has_ruled_key(c->worker, rq)) &&
           !wants_own_node(c);
}

/* True if c sees the cluster as one server. An admin-port connection does not: it reports on its
 * own node, unless the request has a scope (scope.c). A workspace has no node of its own. */
bool route__is_one_address(const struct conn *c)
{
    if ((c->flags & CONN_ADMIN_PORT) && !workspace_is_bound(c)) return false;
    return !(c->flags & (CONN_LOCAL | CONN_SENTINEL_PORT)) && wants_forwarding(c) &&
           !wants_own_node(c);
}

/* A client that sends CLIENT CAPA proxy knows of the cluster, and may route by its slots. */
bool proxy_is_standalone(const struct conn *c)
{
    if (c != NULL && conn_is_peer(c))
        return proxy__of(c) != NULL && proxy__of(c)->peer.is_standalone;
    return proxy_identity == IDENTITY_STANDALONE && c != NULL && c->worker->map != NULL &&
           !c->session.wants_proxy && route__is_one_address(c) &&
           (proxy_is_asked_for(c) || cluster_opts.mode == CLUSTER_MODE_PROXY);
}

void route__note_address(struct conn *c)
{
    if (conn_is_peer(c)) return;
    c->session.access &= (uint8_t)~ACCESS_ONE_ADDRESS;
    if (route__is_one_address(c)) c->session.access |= ACCESS_ONE_ADDRESS;
}

void proxy_accepted(struct conn *c)
{
    if (!config.cluster_enabled || (config.proxy_port | config.proxy_tls_port) == 0 ||
        (c->flags & (CONN_UNIX | CONN_CLOSING)) || c->stream.fd < 0)
        return;
    if (sock_local_port(c->stream.fd) ==
        (c->flags & CONN_TLS ? config.proxy_tls_port : config.proxy_port))
        proxy__client(c)->on_proxy_port = true;
}
