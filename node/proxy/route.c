/* node/proxy/route.c: decides, on the client's worker, whether a request runs here or is
 * forwarded, to which nodes, and when it may start. */
#include "node/acl/acl.h"
#include "node/catalog/catalog.h"
#include "node/cluster/cluster.h"
#include "node/dispatch/admit.h"
#include "node/dispatch/block.h"
#include "node/dispatch/forward.h"
#include "node/migration/migration.h"
#include "node/proxy/proxy_priv.h"
#include "node/replication/group/flow.h"
#include "node/workspace/workspace.h"
#include "shard/rt/sock.h"
#include "shard/script/script.h"

/* Bounds the replies in flight for a client that does not read them. */
#define PIPELINED_JOBS_MAX 64u

void route__add_slot(const struct slotmap *m, struct whereabouts *keys, uint16_t slot)
{
    if (keys->slot == NO_SLOT) keys->slot = slot;
    keys->marked |= route__is_migrating(m, slot);
    if (slot == keys->slot) return;
    keys->several = true;
    keys->apart |= m->group_of[slot] != m->group_of[keys->slot] || !cluster_crosses_slots(m);
}

void route__add_keys(struct worker *w, struct whereabouts *keys, const struct request *rq)
{
    if (likely(spec_is_simple(rq->spec, rq->argc))) {
        route__add_slot(w->map, keys, rq->key.slot);
        return;
    }
    if (rq->spec->keys.first == 0 && rq->spec->key_specs_count == 0) return;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *positions = arena_alloc(&w->args, rq->argc * sizeof *positions);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, positions);
    for (uint32_t i = 0; i < count && !keys->apart; i++)
        route__add_slot(w->map, keys, slot_of_key(rq->argv[positions[i]]));
    arena_rewind(&w->args, mark);
}

struct whereabouts route__home(const struct worker *w)
{
    const struct slotmap *m = w->map;
    uint16_t group = m->nodes[w->map_me].group;
    if (group != SLOTMAP_NONE && m->groups[group].slots_count > 0)
        return (struct whereabouts){.slot = m->ranges[m->groups[group].first_range].first};
    return m->ranges_count > 0 ? (struct whereabouts){.slot = m->ranges[0].first} : NOWHERE;
}

bool route__is_migrating(const struct slotmap *m, uint16_t slot)
{
    for (uint32_t i = 0; i < m->marks_count; i++)
        if (m->marks[i].slot == slot) return true;
    return false;
}

/* A migrating slot never counts as local. Its requests go through an upstream even to this node,
 * so that the proxy handles any ASK and the client never sees it. */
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

bool route__is_primary(const struct worker *w)
{
    uint16_t group = w->map->nodes[w->map_me].group;
    return group == SLOTMAP_NONE || w->map->groups[group].primary == w->map_me;
}

bool route__covers_all_keys(const struct cmd_spec *spec)
{
    enum cmd_proxy via = spec->proxy;
    return via == VIA_ALL || via == VIA_ALL_SUM || via == VIA_ALL_JOIN || via == VIA_ALL_PICK ||
           via == VIA_SCAN;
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

/* Returns true if a request for `slot` may start while the client's earlier jobs are in flight.
 * Requests on the same upstream still run in order. */
static bool may_overlap(const struct conn *c, uint16_t slot)
{
    const struct proxy_client *p = proxy__of(c);
    const struct slotmap *m = c->worker->map;
    if (p == NULL || p->jobs == NULL) return false;
    const struct proxy_job *last = p->last_job;
    if (!(last->flags & JOB_PIPELINED) || p->jobs->map != m || last->map != m || p->unsent > 0 ||
        p->jobs_count >= PIPELINED_JOBS_MAX)
        return false;
    return !config.strict_order || m->group_of[slot] == m->group_of[last->fragments[0].slot];
}

bool route__may_start(struct conn *c, const struct request *rq, bool overlaps)
{
    if (c->pends_count > 0 && !overlaps) {
        conn_postpone(c, WAIT_ORDER);
        return false;
    }
    /* Pass a copy; these admission steps do not rewrite the request. */
    struct request inspected = *rq;
    if ((c->flags & CONN_INSPECTED) && admit_inspect(c, &inspected) != ADMISSION_RUN) return false;
    proxy__client(c)->wrote |= (rq->spec->flags & MAY_WRITE) != 0;
    return true;
}

/* Lets a request run on this node, but only after the client's forwarded requests have finished. */
static enum proxy_verdict after_jobs(struct conn *c, const struct request *rq)
{
    (void)rq;
    if (proxy__of(c) == NULL || proxy__of(c)->jobs == NULL) return PROXY_LOCAL;
    conn_postpone(c, WAIT_ORDER);
    return PROXY_TAKEN;
}

/* ---- commands with keys */

static bool may_block(const struct request *rq)
{
    enum cmd_spread spread = rq->spec->spread;
    return spread == SPREAD_WAIT || spread == SPREAD_WAIT_MOVE ||
           (spread == SPREAD_WAIT_READ && block_read_place(rq) != 0);
}

static uint32_t flags_of(const struct request *rq, struct whereabouts keys)
{
    return may_block(rq) ? JOB_BLOCKS : keys.marked ? 0 : JOB_PIPELINED;
}

static struct proxy_job *job_for(struct conn *c, const struct request *rq, struct whereabouts keys)
{
    struct proxy_job *j =
        job__new(c, flags_of(rq, keys) | peer__user_flags(rq->spec), replies__first);
    fragment__add_command(job__add_for(j, keys), rq->argv, rq->argc);
    return j;
}

static struct whereabouts keys_of(struct worker *w, const struct request *rq)
{
    struct whereabouts keys = NOWHERE;
    route__add_keys(w, &keys, rq);
    return keys.slot == NO_SLOT && rq->spec->spread == SPREAD_SCRIPT ? route__home(w) : keys;
}

static enum proxy_verdict by_keys(struct conn *c, const struct request *rq)
{
    struct whereabouts keys = keys_of(c->worker, rq);
    if (keys.slot == NO_SLOT) return after_jobs(c, rq);
    if (c->flags & CONN_MULTI) {
        const char *error = keys.apart ? CROSS_SLOT_ERROR : cluster_refuses(rq);
        return error != NULL ? route__refuse(c, rq, error) : PROXY_QUEUE;
    }
    if (keys.several && (keys.apart || keys.marked) && split__is_possible(rq)) {
        if (route__may_start(c, rq, false)) split__start(c, rq);
        return PROXY_TAKEN;
    }
    if (keys.apart) return route__refuse(c, rq, CROSS_SLOT_ERROR);
    bool overlaps = flags_of(rq, keys) == JOB_PIPELINED && may_overlap(c, keys.slot);
    if (route__is_local(c, keys, c->session.readonly && route__writes(rq)))
        return overlaps && !config.strict_order && !c->session.readonly ? PROXY_LOCAL
                                                                        : after_jobs(c, rq);
    if (route__may_start(c, rq, overlaps)) job__submit(job_for(c, rq, keys));
    return PROXY_TAKEN;
}

bool route__takes_request(struct conn *c, const struct request *rq)
{
    if (!route__is_proxied(c, rq)) return false;
    if (rq->spec->proxy == VIA_EXEC) return transaction__exec(c, rq, false) == PROXY_TAKEN;
    struct whereabouts keys = keys_of(c->worker, rq);
    if (keys.slot == NO_SLOT || (c->flags & CONN_MULTI)) return false;
    if (route__may_start(c, rq, false)) job__submit(job_for(c, rq, keys));
    return true;
}

bool route__takes_blocked(struct conn *c)
{
    const struct request *rq = block_request(c);
    if (!route__is_proxied(c, rq)) return false;
    struct proxy_job *j = job_for(c, rq, keys_of(c->worker, rq));
    j->flags &= ~(uint32_t)JOB_PIPELINED;
    if (block_let_go(c, BYTES_LIT("")) && !(c->flags & CONN_CLOSING))
        job__submit(j);
    else
        job__free(j);
    return true;
}

/* ---- commands with their own routing rule */

static enum proxy_verdict end_watch(struct conn *c, const struct request *rq)
{
    enum cmd_proxy without_effect = c->flags & CONN_MULTI ? VIA_UNWATCH : VIA_DISCARD;
    if (after_jobs(c, rq) == PROXY_TAKEN) return PROXY_TAKEN;
    if (rq->spec->proxy != without_effect) transaction__unwatch(c);
    return PROXY_LOCAL;
}

static enum proxy_verdict exec(struct conn *c, const struct request *rq)
{
    return transaction__exec(c, rq, true);
}

/* Every primary waits for all that it has acknowledged, and the least count is the answer. */
static enum proxy_verdict wait_for_copies(struct conn *c, const struct request *rq)
{
    bool wrote_elsewhere = proxy__of(c) != NULL && proxy__of(c)->wrote;
    if ((route__is_primary(c->worker) && !wrote_elsewhere) || (c->flags & CONN_MULTI))
        return after_jobs(c, rq);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_job *j = job__new(c, JOB_BLOCKS, replies__least);
    job__add_primaries(j, rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

static enum proxy_verdict tracking(struct conn *c, const struct request *rq)
{
    if (bytes_is(rq->argv[2], "off")) return after_jobs(c, rq);
    if (workspace_is_bound(c))
        return route__refuse(c, rq,
                             "ERR CLIENT TRACKING in a workspace would miss changes on other "
                             "nodes. Turn client-side caching off");
    return route__refuse(c, rq,
                         "ERR CLIENT TRACKING would miss changes on other nodes with cluster-mode "
                         "proxy. Use a port with cluster-mode redirect");
}

static const struct rule {
    enum proxy_verdict (*route)(struct conn *c, const struct request *rq);
    /* If `route` is NULL, the request goes to all primaries and this merges the replies. */
    job_merge *merge;
    uint32_t flags;
} rules[VIA_KINDS] = {
    [VIA_SLOT] = {.route = by_keys},
    [VIA_LOCAL] = {.route = after_jobs},
    [VIA_ANY_NODE] = {.route = by_keys},
    [VIA_ALL] = {NULL, replies__first, 0},
    [VIA_ALL_SUM] = {NULL, replies__sum, JOB_SAME_LAYOUT},
    [VIA_ALL_JOIN] = {NULL, replies__keys, JOB_SAME_LAYOUT},
    [VIA_ALL_PICK] = {NULL, replies__any, JOB_SAME_LAYOUT},
    [VIA_SCRIPTS] = {NULL, replies__first, JOB_SLOTLESS | JOB_OWN_NODE},
    [VIA_SCRIPTS_EXIST] = {NULL, replies__all_true, JOB_SLOTLESS | JOB_OWN_NODE},
    /* The next two rules apply only at cluster feature level 1. At later levels the catalog
     * handles their commands. */
    [VIA_FUNCTIONS] = {NULL, replies__first, JOB_SLOTLESS},
    [VIA_CATALOG] = {NULL, replies__first, JOB_SLOTLESS | JOB_CATALOG},
    [VIA_CATALOG_SUM] = {NULL, replies__workspace, JOB_SLOTLESS | JOB_CATALOG},
    [VIA_SCAN] = {.route = cluster_scan__route},
    [VIA_WATCH] = {.route = transaction__watch},
    [VIA_UNWATCH] = {.route = end_watch},
    [VIA_EXEC] = {.route = exec},
    [VIA_DISCARD] = {.route = end_watch},
    [VIA_RESET] = {.route = end_watch},
    [VIA_WAIT] = {.route = wait_for_copies},
    [VIA_TRACKING] = {.route = tracking},
};

static enum proxy_verdict to_primaries(struct conn *c, const struct request *rq,
                                       const struct rule *rule)
{
    const struct worker *w = c->worker;
    if (route__is_primary(w) && !cluster_has_other_groups(w)) return after_jobs(c, rq);
    if (c->flags & CONN_MULTI)
        return route__is_one_group(w->map) ? PROXY_QUEUE : route__refuse(c, rq, NOT_IN_MULTI);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_job *j = job__new(c, rule->flags, rule->merge);
    bool counts = rule->merge == replies__sum && !workspace_is_bound(c);
    job__add_primaries(j, counts ? &BYTES_LIT("@DBSIZE") : rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

bool route__is_proxied(const struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    /* A forwarded write would take effect at once, outside the TXN. */
    if (c->flags & (CONN_TXN | CONN_PEER | CONN_LOCAL)) return false;
    /* A transaction stays in the mode in which its WATCH began. */
    if (p != NULL && p->watch.keys.slot != NO_SLOT) return true;
    bool by_port = (p != NULL && p->on_proxy_port) || scope__forwards(c, rq);
    /* A client in a workspace cannot compute the slots of its keys. */
    return (by_port || c->session.wants_proxy || cluster_opts.mode == CLUSTER_MODE_PROXY ||
            workspace_is_bound(c)) &&
           !c->session.wants_node && c->session.user != ACL_NODE;
}

void proxy_accepted(struct conn *c)
{
    if (!config.cluster_enabled || (config.proxy_port | config.proxy_tls_port) == 0 ||
        (c->flags & (CONN_UNIX | CONN_CLOSING)))
        return;
    if (sock_local_port(c->stream.fd) ==
        (c->flags & CONN_TLS ? config.proxy_tls_port : config.proxy_port))
        proxy__client(c)->on_proxy_port = true;
}

static enum proxy_verdict proxy__route(struct conn *c, const struct request *rq)
{
    const struct rule *rule = &rules[rq->spec->proxy];
    assert(rq->spec->proxy != 0);
    if (conn_is_peer(c)) return peer__admits(c, rq) ? PROXY_LOCAL : PROXY_TAKEN;
    if (c->flags & CONN_LOCAL) return after_jobs(c, rq);
    if (proxy__of(c) != NULL && !topo_id_is_none(proxy__of(c)->chosen_node) &&
        rq->spec->run_conn != scope__run)
        return scope__to_node(c, rq);
    bool in_any_mode = (rule->flags & JOB_CATALOG) && route__is_primary(c->worker);
    if (!in_any_mode && !route__is_proxied(c, rq)) return after_jobs(c, rq);
    const char *refusal = rule->flags & JOB_CATALOG ? cluster_refuses(rq) : NULL;
    if (refusal != NULL) return route__refuse(c, rq, refusal);
    return rule->route != NULL ? rule->route(c, rq) : to_primaries(c, rq, rule);
}

/* Admits a request that is to run on this node. Returns false if it was answered or postponed. */
static bool is_served_here(struct conn *c, const struct request *rq)
{
    if (unlikely(migration_moving[c->worker->index])) {
        enum migration_verdict verdict = migration_admit(c, rq);
        if (verdict != MIGRATION_ROUTE)
            return verdict == MIGRATION_ASKED && flow_admits(c->worker, c, rq);
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    if (cluster_admits(c, rq, &reply)) return flow_admits(c->worker, c, rq);
    if (!conn_is_postponed(c)) dispatch__refusal_end(c, &reply, start);
    return false;
}

/* ---- Commands that change definitions, such as users and indexes. */

static enum admission admit_definition(struct conn *c, struct request *rq)
{
    if (conn_is_peer(c) ? !peer__admits(c, rq) : after_jobs(c, rq) == PROXY_TAKEN)
        return admit_stopped(c);
    enum catalog_followers followers = catalog_followers_of(rq);
    catalog_take(rq);
    enum admission outcome = admit_locally(c, rq);
    if (outcome != ADMISSION_RUN) return outcome;
    if ((c->flags & CONN_MULTI) && followers > proxy__client(c)->followers)
        proxy__of(c)->followers = (uint8_t)followers;
    return ADMISSION_RUN;
}

static bool may_follow_definitions(struct conn *c, const struct request *rq)
{
    struct proxy_client *p = proxy__of(c);
    if (likely(p == NULL || p->followers == FOLLOWERS_ANY)) return true;
    if (!(c->flags & CONN_MULTI)) p->followers = FOLLOWERS_ANY;
    const char *error = catalog_refuses_follower(p->followers, rq);
    if (error != NULL) dispatch_refuse(c, rq, error);
    return error == NULL;
}

enum admission proxy_admit(struct conn *c, struct request *rq)
{
    bool direct = cluster_opts.mode == CLUSTER_MODE_REDIRECT && proxy__of(c) == NULL &&
                  !workspace_is_bound(c) && rq->spec->keys.first > 0 &&
                  !(c->flags & CONN_ADMIN_PORT) && !c->session.wants_proxy;
    if (!direct && catalog_takes(c, rq)) return admit_definition(c, rq);
    if (!direct && !may_follow_definitions(c, rq)) return admit_stopped(c);
    enum proxy_verdict verdict = direct ? PROXY_LOCAL : proxy__route(c, rq);
    if (verdict == PROXY_QUEUE) return ADMISSION_RUN;
    if (verdict != PROXY_LOCAL) return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
    if (unlikely(rq->spec->traits & TRAIT_CALLS_FUNCTION) && catalog_functions_lag(c->worker)) {
        flow_postpone(c);
        return admit_stopped(c);
    }
    if (is_served_here(c, rq)) return admit_locally(c, rq);
    /* Fence a peer, so that the requests it sent after the refused one are refused too. */
    if (conn_is_peer(c) && !conn_is_postponed(c)) proxy__of(c)->peer.fenced = true;
    return admit_stopped(c);
}
