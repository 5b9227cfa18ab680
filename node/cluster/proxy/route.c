/* node/cluster/proxy/route.c: decides, on the client's worker, whether a request runs here or is
 * forwarded, to which nodes, and when it may start. */
#include "engines/search/aggregate/cursors.h"
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/migration.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/client.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/admit.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/forward.h"
#include "node/requests/pubsub/tracking.h"
#include "node/requests/txn/txn.h"
#include "shard/base/crc.h"
#include "shard/base/scope.h"
#include "shard/rt/sock.h"
#include "shard/script/script.h"

#define FLUSH_ALONE                                                                                \
    "ERR In a cluster, a flush inside a script or MULTI cannot drop the indexes. Send it by "      \
    "itself"

/* A pipeline that stays on this node for more requests than these no longer joins a batch. */
#define LOCALS_MAX 16u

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
    if (likely(spec_is_simple(rq->spec, rq->argc))) {
        route__add_slot(w->map, keys, rq->key.slot);
        return;
    }
    if (rq->spec->keys.first == 0 && rq->spec->key_specs_count == 0) return;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *positions, count = route__keys(&w->args, rq, &positions);
    for (uint32_t i = 0; i < count && !keys->apart; i++)
        route__add_slot(w->map, keys, slot_of_key(rq->argv[positions[i]]));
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
    size_t literal = 0;
    while (literal < pattern.len && strchr("*?[\\", pattern.data[literal]) == NULL)
        literal++;
    pattern.len = literal;
    return slot_has_tag(pattern) ? slot_of_key(pattern) : NO_SLOT;
}

bool route__is_confined(const struct conn *c, const struct cmd_spec *spec)
{
    return route__covers_all_keys(spec) && spec->proxy != VIA_SCAN &&
           scope_is_tagged(workspace_scope(c)) &&
           slotmap_marks(c->worker->map, slot_of_key(workspace_scope(c))) == NULL;
}

static bool flushes_first_db(const struct request *rq, uint8_t db)
{
    return rq->spec->opcode == OP_FLUSHALL || (rq->spec->opcode == OP_FLUSHDB && db == 0);
}

bool route__drops_indexes(struct bytes scope, const struct request *rq, uint8_t db)
{
    return flushes_first_db(rq, db) && catalog_has_flushable(scope);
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

static uint32_t flags_of(const struct request *rq, struct whereabouts keys)
{
    return route__may_block(rq) ? JOB_BLOCKS : keys.marked ? 0 : JOB_PIPELINED;
}

/* MAXLAG, AFTER and client-side caching need state that only this node or the primary has. */
bool route__may_use_replica(const struct conn *c)
{
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    return (fc == NULL || (fc->max_lag_ms == 0 && fc->after == NULL)) && tracking_of(c) == NULL;
}

static struct proxy_job *job_for(struct conn *c, const struct request *rq, struct whereabouts keys)
{
    uint32_t flags = flags_of(rq, keys);
    if (flags != 0 && (rq->spec->flags & CMD_READONLY) && rq->spec->spread != SPREAD_SCRIPT)
        flags |= JOB_READS;
    if (unlikely(c->session.readonly) && flags == (JOB_PIPELINED | JOB_READS) &&
        c->worker->map->nodes[c->worker->map_me].info.az.len > 0 && route__may_use_replica(c))
        flags |= JOB_NEARBY;
    if (rq->spec->spread != SPREAD_CONN)
        flags |= rq->spec->spread == SPREAD_JOB ? JOB_IN_SLICES : JOB_HAS_RECEIPT;
    struct proxy_job *j = job__new(c, flags, replies__first);
    fragment__add_request(job__add(j, keys), rq);
    return j;
}

static struct whereabouts keys_of(struct conn *c, const struct request *rq)
{
    struct whereabouts keys = NOWHERE;
    route__add_keys(c->worker, &keys, rq);
    return keys.slot == NO_SLOT && rq->spec->spread == SPREAD_SCRIPT
               ? route__home(c->worker, workspace_scope(c))
               : keys;
}

static enum proxy_verdict refuse_apart(struct conn *c, const struct request *rq)
{
    families_note_refused(c, rq);
    return route__refuse(c, rq, CROSS_SLOT_ERROR);
}

/* Returns true if the request is to run as a transaction across nodes. */
static bool goes_across(struct conn *c, const struct request *rq, struct whereabouts keys)
{
    if (!keys.apart) return across.wants_script(c, rq) || across.wants_sort(c, rq);
    return across.is_on(c) && rq->spec->run != NULL &&
           !(cluster_opts.proxy_splits_keys && split__merge_of(rq->spec) != NULL);
}

/* Returns true if a request for this node's own keys is to be forwarded too, so that it can join the
 * batch of the jobs before it. */
static bool joins_batch(struct conn *c, const struct request *rq)
{
    struct proxy_client *p = proxy__of(c);
    return p->last_job->fragments->state == FRAGMENT_UNSENT && p->batch.skips == 0 &&
           tracking_of(c) == NULL && pipeline__takes(c, rq) && p->batch.locals++ < LOCALS_MAX;
}

/* The first job of a pipeline waits for the rest of this iteration, in which a batch may form. */
static void forward(struct conn *c, const struct request *rq, struct whereabouts keys)
{
    struct proxy_job *j = job_for(c, rq, keys);
    bool is_first = j->client->jobs == NULL;
    if ((!is_first || conn_input(c).len > c->consumed + rq->wire_bytes) && pipeline__takes(c, rq))
        j->flags |= JOB_BATCHES;
    if ((rq->spec->flags & (CMD_READONLY | CMD_FAST)) == CMD_READONLY) j->flags |= JOB_LISTS;
    (is_first && (j->flags & JOB_BATCHES) ? job__hold : job__submit)(j);
}

/* A client may write a pipeline command by command, so a forwarded request may always begin one. */
static void show_to_agent(struct conn *c, const struct request *rq, bool is_local)
{
    bool is_first = c->consumed == 0 && c->pends_count == 0;
    bool is_last = conn_input(c).len <= c->consumed + rq->wire_bytes;
    bool has_begun = proxy__of(c) != NULL && proxy__of(c)->pipeline.use.kinship.keys > 0;
    if (!has_begun && (!is_first || (is_last && is_local) || !cluster_has_other_groups(c->worker)))
        return;
    struct proxy_client *p = proxy__client(c);
    families_add_to_pipeline(&p->pipeline, c, rq, is_first, is_last);
    if (is_local && p->pipeline.is_whole) proxy__wake(p);
}

static enum proxy_verdict by_keys(struct conn *c, const struct request *rq)
{
    struct whereabouts keys = keys_of(c, rq);
    if (keys.slot == NO_SLOT || (unlikely(rq->spec->flags & CMD_PUBSUB) && proxy_is_one_address(c)))
        return route__after_jobs(c, rq);
    /* Do not forward MIGRATE: resharding tools send it to the node that must run it. */
    if (keys.marked && (rq->spec->traits & TRAIT_SENDS_KEYS)) return route__after_jobs(c, rq);
    if (c->flags & CONN_MULTI) {
        if (keys.apart && !across.is_on(c)) return refuse_apart(c, rq);
        const char *error = across.wants_sort(c, rq) ? NULL : cluster_refuses(rq);
        return error != NULL ? route__refuse(c, rq, error) : PROXY_QUEUE;
    }
    if (unlikely(keys.apart || rq->spec->spread == SPREAD_SCRIPT || rq->spec->any_key != NULL) &&
        goes_across(c, rq, keys)) {
        if (!route__may_start(c, rq, route__only_applies(c))) return PROXY_TAKEN;
        across.start(c, rq);
        return PROXY_TAKEN;
    }
    if (keys.several && (keys.apart || keys.marked) && split__merge_of(rq->spec) != NULL &&
        (cluster_crosses_slots() || cluster_opts.proxy_splits_keys)) {
        if (split__refusal(rq) != NULL) return route__refuse(c, rq, split__refusal(rq));
        if (route__may_start(c, rq, false)) split__start(c, rq);
        return PROXY_TAKEN;
    }
    /* MIGRATE fetches and deletes such keys as a client of the one address. */
    if (keys.apart && (rq->spec->traits & TRAIT_SENDS_KEYS) && across.is_on(c) &&
        c->worker->map->marks_count == 0)
        return route__may_start(c, rq, false) ? PROXY_QUEUE : PROXY_TAKEN;
    if (keys.apart) return refuse_apart(c, rq);
    bool overlaps = flags_of(rq, keys) == JOB_PIPELINED && route__may_overlap(c);
    bool is_local = route__is_local(c, keys, c->session.readonly && route__writes(rq));
    if (family_takes_in_pipeline(rq)) show_to_agent(c, rq, is_local);
    if (is_local && !(overlaps && joins_batch(c, rq)))
        return overlaps && !config.strict_order && !c->session.readonly ? PROXY_LOCAL
                                                                        : route__after_jobs(c, rq);
    if (!is_local) proxy__client(c)->batch.locals = 0;
    if (route__may_start(c, rq, overlaps)) forward(c, rq, keys);
    return PROXY_TAKEN;
}

bool route__takes_request(struct conn *c, const struct request *rq)
{
    if (!route__is_proxied(c, rq)) return false;
    if (rq->spec->proxy == VIA_EXEC) return transaction__exec(c, rq, false) == PROXY_TAKEN;
    struct whereabouts keys = keys_of(c, rq);
    if (keys.slot == NO_SLOT || (c->flags & CONN_MULTI)) return false;
    if (route__may_start(c, rq, false)) job__submit(job_for(c, rq, keys));
    return true;
}

bool route__takes_blocked(struct conn *c)
{
    const struct request *rq = block_request(c);
    if (!route__is_proxied(c, rq)) return false;
    struct proxy_job *j = job_for(c, rq, keys_of(c, rq));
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
    if (route__after_jobs(c, rq) == PROXY_TAKEN) return PROXY_TAKEN;
    if (rq->spec->proxy != without_effect) transaction__unwatch(c);
    return PROXY_LOCAL;
}

static enum proxy_verdict exec(struct conn *c, const struct request *rq)
{
    return transaction__exec(c, rq, true);
}

/* Routes WAIT and WAITAOF to the groups to which the client has written. Each primary waits for all
 * writes that it has acknowledged, and the reply is the smallest count. */
static enum proxy_verdict wait_for_copies(struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    struct proxy_client *p = proxy__client(c);
    uint16_t own = m->nodes[c->worker->map_me].group;
    if ((cluster_is_primary(c->worker) && p->written.len == 0) || (c->flags & CONN_MULTI))
        return route__after_jobs(c, rq);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    if ((c->flags & CONN_WROTE) && own != SLOTMAP_NONE) proxy__note_write(p, m->groups[own].id);
    struct proxy_job *j = job__new(c, JOB_BLOCKS, replies__least);
    EACH_IN (const struct topo_id, id, &p->written) {
        uint16_t g = slotmap_group_find(m, *id);
        if (g == SLOTMAP_NONE || m->groups[g].slots_count == 0) continue;
        const struct whereabouts keys = {.slot = slotmap_first_slot(m, &m->groups[g])};
        fragment__add_request(job__add(j, keys), rq);
    }
    if (j->count == 0) job__add_primaries(j, rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* A script does not know what its client has written before. */
bool proxy_wrote_elsewhere(const struct conn *c)
{
    const struct worker *w = worker_self();
    const struct conn *caller = c != NULL ? c : w->running;
    if (w->map == NULL || (caller != NULL && !proxy_is_one_address(caller))) return false;
    if (!cluster_has_other_groups(w)) return caller != NULL && !cluster_is_primary(w);
    if (c == NULL || !cluster_is_primary(w)) return true;
    uint16_t own = w->map->nodes[w->map_me].group;
    struct bytes groups = proxy__of(c) != NULL ? buf_bytes(&proxy__of(c)->written) : BYTES_LIT("");
    return own == SLOTMAP_NONE ||
           (groups.len > 0 &&
            !bytes_equal(groups, bytes_view(&w->map->groups[own].id, sizeof(struct topo_id))));
}

/* A node whose thread runs the script cannot answer, so the client must go there itself. */
static void reply_or_name_node(const struct fragment *best, struct reply *r)
{
    if (!reply_is(&best->reply, "-IOERR"))
        reply_raw(r, buf_bytes(&best->reply));
    else
        reply_errorf(r, "BUSY Node %s does not answer. Send this command to it: see CLUSTER NODES",
                     topo_id_hex(best->node).text);
}

static void merge_kills(struct proxy_job *j, struct reply *r)
{
    const struct fragment *best = j->fragments;
    EACH_FRAGMENT (f, j)
        if (f->reply.data[0] == '+' || reply_is(&best->reply, "-NOTBUSY")) best = f;
    reply_or_name_node(best, r);
}

/* A running function counts most, then a node that is silent or busy, and then an idle one. */
static int rank_of_stats(const struct buf *reply)
{
    if (reply->data[0] == '-') return reply_is(reply, "-IOERR") || reply_is(reply, "-BUSY") ? 2 : 0;
    return memmem(reply->data, reply->len, "duration_ms", strlen("duration_ms")) != NULL ? 3 : 1;
}

static void merge_stats(struct proxy_job *j, struct reply *r)
{
    const struct fragment *best = j->fragments;
    EACH_FRAGMENT (f, j)
        if (rank_of_stats(&f->reply) > rank_of_stats(&best->reply)) best = f;
    reply_or_name_node(best, r);
}

static enum proxy_verdict to_running_scripts(struct conn *c, const struct request *rq)
{
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_job *j = job__new(c, JOB_SLOTLESS | JOB_OWN_NODE,
                                   bytes_is(rq->argv[1], "kill") ? merge_kills : merge_stats);
    job__add_primaries(j, rq->argv, rq->argc);
    EACH_FRAGMENT (f, j)
        f->is_optional = true;
    job__submit(j);
    return PROXY_TAKEN;
}

/* A command that is not about keys runs here, except that a cursor is read where it was made, and
 * that a script is shown and killed where it runs. */
static enum proxy_verdict here_or_at_cursor(struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    if ((rq->spec->traits & TRAIT_BEGINS_MULTI) && !(c->flags & CONN_MULTI) &&
        config.strict_order && route__may_overlap(c))
        return PROXY_LOCAL; /* It only begins a queue, whose EXEC may follow the jobs. */
    if ((rq->spec->flags & CMD_ALLOW_BUSY) && rq->spec->run != NULL && rq->argc == 2 &&
        (bytes_is(rq->argv[1], "kill") || bytes_is(rq->argv[1], "stats")) &&
        proxy_is_one_address(c) && !node_is_busy() && !(c->flags & CONN_MULTI))
        return to_running_scripts(c, rq);
    uint64_t origin = c->flags & CONN_MULTI ? 0 : search_cursor_origin_of(rq);
    for (uint32_t i = 0; origin != 0 && i < m->nodes_count; i++) {
        if (i == c->worker->map_me || route__cursor_origin(m->nodes[i].info.id) != origin) continue;
        return route__to_node(c, rq, m->nodes[i].info.id);
    }
    return route__after_jobs(c, rq);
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

static enum proxy_verdict in_one_group(struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    bool is_stream = rq->spec->traits & TRAIT_BREAKS_REPLIES;
    struct whereabouts home = route__home(c->worker, workspace_scope(c));
    if (!proxy_is_one_address(c) ||
        (!cluster_has_other_groups(w) && (is_stream || cluster_is_primary(w))))
        return route__after_jobs(c, rq);
    if (is_stream)
        return route__refuse(
            c, rq,
            "ERR This node has only a part of the cluster's keys. `moonctl export` "
            "writes a dump of all. For this node's part, send CLIENT CAPA node first");
    if (!route__is_one_group(w->map) || (c->flags & CONN_MULTI))
        return route__refuse(c, rq,
                             "ERR This command cannot cover other nodes. `moonctl top` shows the "
                             "hot keys of all. For this node's, send CLIENT CAPA node first");
    if (route__may_start(c, rq, false)) job__submit(job_for(c, rq, home));
    return PROXY_TAKEN;
}

static const struct rule {
    enum proxy_verdict (*route)(struct conn *c, const struct request *rq);
    /* If `route` is NULL, the request goes to all primaries and this merges the replies. */
    job_merge *merge;
    uint32_t flags;
} rules[VIA_KINDS] = {
    [VIA_SLOT] = {.route = by_keys},
    [VIA_LOCAL] = {.route = here_or_at_cursor},
    [VIA_ANY_NODE] = {.route = by_keys},
    [VIA_ALL] = {NULL, replies__first, 0},
    [VIA_ALL_SUM] = {NULL, replies__sum, JOB_SAME_LAYOUT},
    [VIA_ALL_JOIN] = {NULL, replies__keys, JOB_SAME_LAYOUT},
    [VIA_ALL_PICK] = {NULL, replies__any, JOB_SAME_LAYOUT},
    [VIA_SCRIPTS] = {NULL, replies__first, JOB_SLOTLESS | JOB_OWN_NODE | JOB_READS},
    /* This node sends a script's text along when it forwards a call, so only its own cache matters. */
    [VIA_SCRIPTS_EXIST] = {.route = route__after_jobs},
    /* The catalog takes the commands of the next two rules, unless the node itself sends them. */
    [VIA_FUNCTIONS] = {.route = route__after_jobs},
    [VIA_CATALOG] = {.route = route__after_jobs},
    [VIA_CATALOG_SUM] = {NULL, replies__workspace, JOB_SLOTLESS | JOB_CATALOG},
    [VIA_SCAN] = {.route = cluster_scan__route},
    [VIA_WATCH] = {.route = transaction__watch},
    [VIA_UNWATCH] = {.route = end_watch},
    [VIA_EXEC] = {.route = exec},
    [VIA_DISCARD] = {.route = end_watch},
    [VIA_RESET] = {.route = end_watch},
    [VIA_WAIT] = {.route = wait_for_copies},
    [VIA_TRACKING] = {.route = route__after_jobs},
    [VIA_ONE_GROUP] = {.route = in_one_group},
};

job_merge *route__merge_of(const struct cmd_spec *spec)
{
    return rules[spec->proxy].merge;
}

static enum proxy_verdict to_primaries(struct conn *c, const struct request *rq,
                                       const struct rule *rule)
{
    const struct worker *w = c->worker;
    /* The Raft log may still lack the indexes that this node had before CLUSTER ENABLE. */
    if (flushes_first_db(rq, c->session.db) && catalog_lags(w)) {
        flow_postpone(c);
        return PROXY_TAKEN;
    }
    bool flushes =
        proxy_is_one_address(c) && route__drops_indexes(workspace_scope(c), rq, c->session.db);
    bool is_for_replicas = proxy_is_one_address(c) && (rule->flags & JOB_OWN_NODE) &&
                           w->map->nodes_count > 1 && !(c->flags & CONN_MULTI);
    if (flushes && (c->flags & CONN_MULTI)) return route__refuse(c, rq, FLUSH_ALONE);
    if (cluster_is_primary(w) && !cluster_has_other_groups(w) && !flushes && !is_for_replicas)
        return route__after_jobs(c, rq);
    bool is_atomic = across.is_on(c) && across.covers(c, rq);
    if (c->flags & CONN_MULTI)
        return is_atomic || route__is_one_group(w->map) || route__loads_script(rq->spec) ||
                       route__is_confined(c, rq->spec)
                   ? PROXY_QUEUE
                   : route__refuse(c, rq, NOT_IN_MULTI);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    if (is_atomic) {
        across.start(c, rq);
        return PROXY_TAKEN;
    }
    uint32_t flags = rule->flags | (flushes ? JOB_FLUSHES : 0) | job__flags_of_merged(rq->spec);
    struct proxy_job *j = job__new(c, flags, rule->merge);
    if (rule->merge == replies__keys && rq->spec->txn == IN_TXN_NAMES) /* GRAPH.LIST */
        j->merge = replies__sorted_keys;
    if (rq->spec->traits & TRAIT_FLUSHES_SLOTS) j->merge = replies__ranges;
    bool counts = rule->merge == replies__sum && !workspace_is_bound(c);
    job__add_primaries(j, counts ? &BYTES_LIT("@DBSIZE") : rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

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
static bool has_ruled_key(struct worker *w, const struct request *rq)
{
    if (likely(slot_rules()->len == 0) || rq->argc == 0 || (rq->spec->flags & CMD_PUBSUB))
        return false;
    struct arena_mark mark = arena_mark(&w->args);
    bool has = false;
    for (uint32_t *at, n = route__keys(&w->args, rq, &at); n > 0 && !has; n--)
        has = slot_is_ruled(rq->argv[at[n - 1]]);
    arena_rewind(&w->args, mark);
    return has;
}

/* Notes that a MULTI has queued a key whose slot a tag rule decides, so that the rest of the
 * transaction is forwarded too. */
static void note_ruled(struct conn *c, const struct request *rq)
{
    if ((c->flags & CONN_MULTI) && has_ruled_key(c->worker, rq))
        proxy__client(c)->queues_ruled = true;
    else if (!(c->flags & CONN_MULTI) && proxy__of(c) != NULL)
        proxy__of(c)->queues_ruled = false;
}

bool route__is_proxied(const struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    /* A TXN is forwarded only as a whole (away.c). */
    if (c->flags & (CONN_TXN | CONN_PEER | CONN_LOCAL)) return false;
    /* A transaction stays in the mode in which its WATCH began. */
    if (p != NULL && p->watch.keys.slot != NO_SLOT) return true;
    return (wants_forwarding(c) || scope__forwards(c, rq) || (p != NULL && p->queues_ruled) ||
            has_ruled_key(c->worker, rq)) &&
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

/* Queues a forwarded command whose keys have left this group, and lets EXEC decide where it runs. */
static enum proxy_verdict queue_for_peer(struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    struct whereabouts keys = NOWHERE;
    if (rq->spec->proxy == VIA_EXEC) return transaction__exec_parted(c, rq);
    if (rq->spec->run == NULL || w->map->marks_count > 0) return PROXY_LOCAL;
    route__add_keys(c->worker, &keys, rq);
    if (keys.slot == NO_SLOT ||
        (!keys.apart && w->map->group_of[keys.slot] == w->map->nodes[w->map_me].group) ||
        !across.is_on(c))
        return PROXY_LOCAL;
    proxy__of(c)->peer.has_foreign_keys = true;
    return PROXY_QUEUE;
}

/* A forwarded request that turns out to need other nodes runs across them from here: a script that
 * was undone, or a request whose keys a slot move has parted. A blocking one is refused, and its
 * client's node takes it back (job.c). */
static enum proxy_verdict for_peer(struct conn *c, const struct request *rq)
{
    struct whereabouts keys = NOWHERE;
    if (!peer__admits(c, rq)) return PROXY_TAKEN;
    /* These may name no key, so no redirect would tell their sender that this node has handed over. */
    if (unlikely(rq->spec->spread == SPREAD_SCRIPT || rq->spec->proxy == VIA_EXEC) &&
        !cluster_is_primary(c->worker) && !(c->flags & CONN_TXN)) {
        proxy__of(c)->peer.fenced = true;
        return route__refuse(c, rq, RESEND_ERROR);
    }
    if (c->flags & CONN_MULTI) return queue_for_peer(c, rq);
    /* Only this node knows where such a request has written. */
    if (unlikely(rq->spec->proxy == VIA_WAIT))
        return cluster_is_primary(c->worker) || proxy__of(c)->written.len > 0
                   ? wait_for_copies(c, rq)
                   : route__refuse(c, rq, RESEND_ERROR);
    if (likely(spec_is_simple(rq->spec, rq->argc)) || rq->spec->run == NULL ||
        (c->flags & CONN_TXN))
        return PROXY_LOCAL;
    if (c->worker->map->marks_count == 0 && !route__may_block(rq))
        route__add_keys(c->worker, &keys, rq);
    if (!(keys.apart || across.wants_script(c, rq)) || !across.is_on(c)) return PROXY_LOCAL;
    if (route__may_start(c, rq, false)) across.start(c, rq);
    return PROXY_TAKEN;
}

static enum proxy_verdict proxy__route(struct conn *c, const struct request *rq)
{
    const struct rule *rule = &rules[rq->spec->proxy];
    assert(rq->spec->proxy != 0);
    if (conn_is_peer(c)) return for_peer(c, rq);
    if (c->flags & CONN_LOCAL) return route__after_jobs(c, rq);
    if (proxy__of(c) != NULL && !topo_id_is_none(proxy__of(c)->chosen_node) &&
        rq->spec->run_conn != scope__run)
        return scope__to_node(c, rq);
    if ((c->flags & CONN_TXN)) return away__route(c, rq);
    note_ruled(c, rq);
    bool in_any_mode = (rule->flags & JOB_CATALOG) && cluster_is_primary(c->worker);
    if (!in_any_mode && !route__is_proxied(c, rq)) return route__after_jobs(c, rq);
    return rule->route != NULL ? rule->route(c, rq) : to_primaries(c, rq, rule);
}

static bool reads_all_nodes(const struct conn *c, const struct request *rq)
{
    return !(c->flags & CONN_MULTI) &&
           (ask_is_query(rq->spec) ||
            ((rq->spec->flags & CMD_READONLY) && route__covers_all_keys(rq->spec) &&
             (c->session.access & ACCESS_ONE_ADDRESS)));
}

/* A TXN's listing of one slot has no key by which cluster_admit() would see that the slot has moved. */
static bool refuses_listing(struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    if (!(c->flags & CONN_TXN) || !proxy_is_one_address(c) || !route__covers_all_keys(rq->spec))
        return false;
    uint16_t slot = route__slot_of_listing(workspace_scope(c), rq);
    if (slot == NO_SLOT || w->map->group_of[slot] == w->map->nodes[w->map_me].group) return false;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    txn_reply_not_here(c, slot, &reply);
    dispatch__refusal_end(c, &reply, start);
    return true;
}

/* Admits a request that is to run on this node. A slot move waits for claims, so a request that has
 * one must not wait for the move. */
static enum admission admit_to_slots(struct conn *c, const struct request *rq)
{
    if (unlikely(rq->spec->keys.first == 0)) {
        if (refuses_listing(c, rq)) return ADMISSION_REFUSED;
        if (claims.parts > 0 && reads_all_nodes(c, rq) && across.stops_read(c))
            return admit_stopped(c);
    }
    if (unlikely(migration_moving[c->worker->index]) && !pipeline__has_claim(c, rq)) {
        enum migration_verdict verdict = migration_admit(c, rq);
        if (verdict != MIGRATION_ROUTE)
            return verdict == MIGRATION_ASKED ? flow_admit(c->worker, c, rq) : admit_stopped(c);
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    enum admission outcome = cluster_admit(c, rq, &reply);
    if (outcome == ADMISSION_REFUSED) dispatch__refusal_end(c, &reply, start);
    return outcome == ADMISSION_RUN ? flow_admit(c->worker, c, rq) : outcome;
}

/* ---- Commands that change definitions, such as users and indexes. */

static enum admission admit_definition(struct conn *c, struct request *rq)
{
    if (conn_is_peer(c) ? !peer__admits(c, rq) : route__after_jobs(c, rq) == PROXY_TAKEN)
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

static enum admission meet_fence(struct conn *c, const struct request *rq)
{
    if (fence_is_new(c->worker))
        flow_postpone(c);
    else
        dispatch_refuse(c, rq, FENCE_ERROR);
    return admit_stopped(c);
}

enum admission proxy_admit(struct conn *c, struct request *rq)
{
    bool direct = cluster_opts.mode == CLUSTER_MODE_REDIRECT && proxy__of(c) == NULL &&
                  !workspace_is_bound(c) && rq->spec->keys.first > 0 &&
                  !(c->flags & (CONN_ADMIN_PORT | CONN_TXN | CONN_SENTINEL_PORT)) &&
                  !c->session.wants_proxy && !has_ruled_key(c->worker, rq);
    if (fence_is_up() && !pipeline__has_claim(c, rq) && fence_stops(c, rq))
        return meet_fence(c, rq);
    if (direct) {
        c->session.access &= (uint8_t)~ACCESS_ONE_ADDRESS;
        c->flags |= CONN_WROTE;
    } else {
        route__note_address(c);
        if (unlikely(c->flags & CONN_SENTINEL_PORT) && !sentinel_port.admits(c, rq))
            return ADMISSION_REFUSED;
        if (catalog_takes(c, rq)) return admit_definition(c, rq);
        if (!may_follow_definitions(c, rq)) return admit_stopped(c);
        enum proxy_verdict verdict = proxy__route(c, rq);
        if (verdict == PROXY_QUEUE)
            return c->flags & CONN_INSPECTED ? admit_inspect(c, rq) : ADMISSION_RUN;
        if (verdict != PROXY_LOCAL) return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
        if ((rq->spec->flags & MAY_WRITE) || rq->spec->proxy == VIA_EXEC) c->flags |= CONN_WROTE;
    }
    if (unlikely(rq->spec->traits & TRAIT_CALLS_FUNCTION) && catalog_lags(c->worker)) {
        flow_postpone(c);
        return admit_stopped(c);
    }
    enum admission outcome = admit_to_slots(c, rq);
    if (outcome == ADMISSION_RUN) {
        outcome = admit_locally(c, rq);
        return outcome == ADMISSION_RUN && conn_is_peer(c) ? pipeline__admit(c, rq) : outcome;
    }
    /* If another node forwarded the refused request, refuse the requests that it sent after it
     * too. */
    if (conn_is_peer(c) && outcome != ADMISSION_WAIT) proxy__of(c)->peer.fenced = true;
    return outcome;
}
