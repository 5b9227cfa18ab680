/* node/cluster/ways/request.c: sends a client's command on its way, on the client's worker. Commands with keys
 * follow way__of(), and a table has the rules of the others. */
#include "engines/search/aggregate/cursors.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/ways/ways_priv.h"
#include "node/core/commands.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/pubsub/tracking.h"

/* A pipeline that stays on this node for more requests than these no longer joins a batch. */
#define LOCALS_MAX 16u

/* ---- Commands with keys */

static uint32_t flags_of(const struct request *rq, struct whereabouts keys)
{
    return route__may_block(rq) ? JOB_BLOCKS : keys.marked ? 0 : JOB_PIPELINED;
}

/* A read in slices can end by a timeout, which leaves none. A member of 0.3 omits some for the writes too. */
static bool leaves_receipt(const struct conn *c, const struct request *rq)
{
    if (rq->spec->spread != SPREAD_JOB) return rq->spec->spread != SPREAD_CONN;
    return (rq->spec->flags & CMD_WRITE) && c->worker->map->level >= LEVEL_0_4;
}

static struct proxy_job *job_for(struct conn *c, const struct request *rq, struct whereabouts keys)
{
    uint32_t flags = flags_of(rq, keys);
    if (flags != 0 && (rq->spec->flags & CMD_READONLY)) flags |= JOB_READS;
    if (unlikely(c->session.readonly) && flags == (JOB_PIPELINED | JOB_READS) &&
        rq->spec->spread != SPREAD_SCRIPT &&
        c->worker->map->nodes[c->worker->map_me].info.az.len > 0 && route__may_use_replica(c))
        flags |= JOB_NEARBY;
    if (rq->spec->spread == SPREAD_JOB) flags |= JOB_IN_SLICES;
    if (leaves_receipt(c, rq)) flags |= JOB_HAS_RECEIPT;
    if (unlikely(keys.apart) && across_is_on(c) && ends__are_named(c->worker, rq))
        flags |= JOB_TAKEN_BACK;
    else
        proxy__count(c->worker, WAY_FORWARDED);
    struct proxy_job *j = job__new(c, flags, replies__first);
    fragment__add_request(job__add(j, keys), rq);
    if (unlikely(rq->spec->spread == SPREAD_WAIT_READ || rq->spec->spread == SPREAD_JOB))
        ends__pin(j, rq, block_request(c) == rq ? block_kept(c) : BYTES_LIT(""));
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
        pipeline__offer(j, rq);
    (is_first && (j->flags & JOB_BATCHES) ? job__hold : job__submit)(j);
}

/* A client may write a pipeline command by command, so a forwarded request may always begin one. */
static void show_to_agent(struct conn *c, const struct request *rq, bool is_local)
{
    bool is_first = c->consumed == 0 && c->pends_count == 0;
    bool is_last = conn_input(c).len <= c->consumed + rq->wire_bytes;
    bool has_begun = proxy__of(c) != NULL && proxy__of(c)->pipeline.use.commands > 0;
    if (!has_begun && (!is_first || (is_last && is_local) || !cluster_has_other_groups(c->worker)))
        return;
    struct proxy_client *p = proxy__client(c);
    families_add_to_pipeline(&p->pipeline, c, rq, is_first, is_last);
    if (is_local && p->pipeline.is_whole) proxy__wake(p);
}

static enum proxy_verdict to_one_primary(struct conn *c, const struct request *rq,
                                         struct whereabouts keys, bool is_local)
{
    bool overlaps = flags_of(rq, keys) == JOB_PIPELINED && route__may_overlap(c);
    if (family_takes_in_pipeline(rq)) show_to_agent(c, rq, is_local);
    if (is_local && !(overlaps && joins_batch(c, rq))) {
        bool is_free = overlaps && !config.strict_order && !c->session.readonly;
        if (!is_free && route__after_jobs(c, rq) == PROXY_TAKEN) return PROXY_TAKEN;
        proxy__count(c->worker, WAY_HERE);
        return PROXY_LOCAL;
    }
    if (!is_local) proxy__client(c)->batch.locals = 0;
    if (route__may_start(c, rq, overlaps)) forward(c, rq, keys);
    return PROXY_TAKEN;
}

static enum proxy_verdict by_keys(struct conn *c, const struct request *rq)
{
    struct needs n = {.keys = keys_of(c, rq),
                      .writes = c->session.readonly && route__writes(rq),
                      .may_commit = rq->spec->run != NULL};
    if (n.keys.slot == NO_SLOT ||
        (unlikely(rq->spec->flags & CMD_PUBSUB) && proxy_is_one_address(c)))
        return route__after_jobs(c, rq);
    /* Do not forward MIGRATE: resharding tools send it to the node that must run it. */
    if (n.keys.marked && (rq->spec->traits & TRAIT_SENDS_KEYS)) return route__after_jobs(c, rq);
    if (c->flags & CONN_MULTI) {
        if (n.keys.apart && !across_is_on(c)) return refuse_apart(c, rq);
        const char *error = across_wants_sort(c, rq) ? NULL : cluster_refuses(rq);
        return error != NULL ? route__refuse(c, rq, error) : PROXY_QUEUE;
    }
    n.may_split = n.keys.several && split__merge_of(rq->spec) != NULL;
    n.roams = unlikely(rq->spec->spread == SPREAD_SCRIPT || rq->spec->any_key != NULL) &&
              !n.keys.apart && (across_wants_script(c, rq) || across_wants_sort(c, rq));
    enum way way = way__of(c, &n);
    if (likely(way == WAY_HERE || way == WAY_FORWARDED))
        return to_one_primary(c, rq, n.keys, way == WAY_HERE);
    /* An attempt waits for a slot that moves, so a job finds the ends of the streams before it. */
    if (way == WAY_ACROSS && ends__are_named(c->worker, rq)) {
        if (route__may_start(c, rq, false)) job__submit(job_for(c, rq, n.keys));
        return PROXY_TAKEN;
    }
    if (way == WAY_ACROSS) {
        if (route__may_start(c, rq, route__only_applies(c))) across_start(c, rq);
        return PROXY_TAKEN;
    }
    if (way == WAY_SPLIT) {
        if (split__refusal(rq) != NULL) return route__refuse(c, rq, split__refusal(rq));
        if (route__may_start(c, rq, false)) split__start(c, rq);
        return PROXY_TAKEN;
    }
    /* MIGRATE fetches and deletes such keys as a client of the one address. */
    if ((rq->spec->traits & TRAIT_SENDS_KEYS) && across_is_on(c) &&
        c->worker->map->marks_count == 0)
        return route__may_start(c, rq, false) ? PROXY_QUEUE : PROXY_TAKEN;
    return refuse_apart(c, rq);
}

bool ways__takes_request(struct conn *c, const struct request *rq)
{
    if (!route__is_proxied(c, rq)) return false;
    if (rq->spec->proxy == VIA_EXEC) return ways__exec(c, rq, false) == PROXY_TAKEN;
    struct whereabouts keys = keys_of(c, rq);
    if (keys.slot == NO_SLOT || (c->flags & CONN_MULTI)) return false;
    if (route__may_start(c, rq, false)) job__submit(job_for(c, rq, keys));
    return true;
}

bool ways__takes_blocked(struct conn *c)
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
    return ways__exec(c, rq, true);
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

static enum proxy_verdict scan(struct conn *c, const struct request *rq)
{
    if (!(c->flags & CONN_MULTI)) return cluster_scan__start(c, rq);
    const struct slotmap *m = c->worker->map;
    bool may_queue = across_is_on(c) ? across_covers(c, rq)
                                     : proxy_is_one_address(c) && route__is_one_group(m) &&
                                           m->level >= LEVEL_0_4;
    return may_queue ? PROXY_QUEUE : route__refuse(c, rq, NOT_IN_MULTI);
}

static const struct rule {
    enum proxy_verdict (*route)(struct conn *c, const struct request *rq);
    uint32_t flags; /* Those of its job, if `route` is NULL and it goes to all primaries. */
} rules[VIA_KINDS] = {
    [VIA_SLOT] = {.route = by_keys},
    [VIA_LOCAL] = {.route = here_or_at_cursor},
    [VIA_ANY_NODE] = {.route = by_keys},
    [VIA_ALL] = {NULL, 0},
    [VIA_ALL_SUM] = {NULL, JOB_SAME_LAYOUT},
    [VIA_ALL_JOIN] = {NULL, JOB_SAME_LAYOUT},
    [VIA_ALL_PICK] = {NULL, JOB_SAME_LAYOUT},
    [VIA_SCRIPTS] = {NULL, JOB_SLOTLESS | JOB_OWN_NODE | JOB_READS},
    /* This node sends a script's text along when it forwards a call, so only its own cache matters. */
    [VIA_SCRIPTS_EXIST] = {.route = route__after_jobs},
    /* The catalog takes the commands of the next two rules, unless the node itself sends them. */
    [VIA_FUNCTIONS] = {.route = route__after_jobs},
    [VIA_CATALOG] = {.route = route__after_jobs},
    [VIA_CATALOG_SUM] = {NULL, JOB_SLOTLESS | JOB_CATALOG},
    [VIA_SCAN] = {.route = scan},
    [VIA_WATCH] = {.route = ways__watch},
    [VIA_UNWATCH] = {.route = end_watch},
    [VIA_EXEC] = {.route = exec},
    [VIA_DISCARD] = {.route = end_watch},
    [VIA_RESET] = {.route = end_watch},
    [VIA_WAIT] = {.route = written__wait},
    [VIA_TRACKING] = {.route = route__after_jobs},
    [VIA_ONE_GROUP] = {.route = in_one_group},
};

static enum proxy_verdict to_primaries(struct conn *c, const struct request *rq,
                                       const struct rule *rule)
{
    const struct worker *w = c->worker;
    /* The Raft log may still lack the indexes that this node had before CLUSTER ENABLE. */
    if (route__flushes_first_db(rq, c->session.db) && catalog_lags(w)) {
        flow_postpone(c);
        return PROXY_TAKEN;
    }
    bool flushes =
        proxy_is_one_address(c) && route__drops_indexes(workspace_scope(c), rq, c->session.db);
    bool is_for_replicas = proxy_is_one_address(c) && (rule->flags & JOB_OWN_NODE) &&
                           w->map->nodes_count > 1 && !(c->flags & CONN_MULTI);
    if (flushes && (c->flags & CONN_MULTI)) return route__refuse(c, rq, FLUSH_ALONE);
    enum way way = way__of(c, &(struct needs){.is_for_all = true,
                                              .may_commit = across_covers(c, rq),
                                              .must_leave = flushes || is_for_replicas});
    if (way == WAY_HERE) return route__after_jobs(c, rq);
    if (c->flags & CONN_MULTI)
        return way == WAY_ACROSS || route__is_one_group(w->map) || route__loads_script(rq->spec) ||
                       route__is_confined(c, rq->spec)
                   ? PROXY_QUEUE
                   : route__refuse(c, rq, NOT_IN_MULTI);
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    if (way == WAY_ACROSS) {
        across_start(c, rq);
        return PROXY_TAKEN;
    }
    uint32_t flags = rule->flags | job__flags_of_merged(rq->spec);
    proxy__count(c->worker, WAY_PRIMARIES);
    struct proxy_job *j = job__new(c, flags, route__merge_of(rq->spec));
    if (flushes) j->next_step = job__follow_flush;
    if (j->merge == replies__keys && rq->spec->txn == IN_TXN_NAMES) /* GRAPH.LIST */
        j->merge = replies__sorted_keys;
    if (rq->spec->traits & TRAIT_FLUSHES_SLOTS) j->merge = replies__ranges;
    bool counts = j->merge == replies__sum && !workspace_is_bound(c);
    job__add_primaries(j, counts ? &BYTES_LIT("@DBSIZE") : rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* Notes that a MULTI has queued a key whose slot a tag rule decides, so that the rest of the
 * transaction is forwarded too. */
static void note_ruled(struct conn *c, const struct request *rq)
{
    if ((c->flags & CONN_MULTI) && route__has_ruled_key(c->worker, rq))
        proxy__client(c)->queues_ruled = true;
    else if (!(c->flags & CONN_MULTI) && proxy__of(c) != NULL)
        proxy__of(c)->queues_ruled = false;
}

/* Returns true if the request follows ASKING, and is for a slot that this node imports. It must not be
 * forwarded: a MIGRATE sends such requests while it holds that slot on the source. */
static COLD bool is_asked_here(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct whereabouts keys = NOWHERE;
    if ((rq->spec->traits & TRAIT_SETS_MODE) &&
        rq->spec->id == commands_by_own_name("asking")->id &&
        (slot_rules()->len > 0 || route__is_proxied(c, rq)))
        proxy__client(c)->asking_for = c->commands + 1;
    const struct proxy_client *p = proxy__of(c);
    if (p == NULL || p->asking_for == 0 || p->asking_for != c->commands) return false;
    if (rq->spec->proxy != VIA_SLOT || (c->flags & CONN_MULTI)) return false;
    route__add_keys(w, &keys, rq);
    return keys.marked && !keys.several && cluster_is_primary(w) &&
           slotmap_group_find(w->map, slotmap_marks(w->map, keys.slot)->importing_to) ==
               w->map->nodes[w->map_me].group;
}

enum proxy_verdict ways__request(struct conn *c, const struct request *rq)
{
    const struct rule *rule = &rules[rq->spec->proxy];
    assert(rq->spec->proxy != 0);
    if (c->flags & CONN_LOCAL) return route__after_jobs(c, rq);
    if (proxy__of(c) != NULL && !topo_id_is_none(proxy__of(c)->chosen_node) &&
        rq->spec->run_conn != scope__run)
        return scope__to_node(c, rq);
    if ((c->flags & CONN_TXN)) return ways__in_txn(c, rq);
    note_ruled(c, rq);
    if (unlikely(c->worker->map->marks_count > 0) && is_asked_here(c, rq))
        return route__after_jobs(c, rq);
    bool in_any_mode = (rule->flags & JOB_CATALOG) && cluster_is_primary(c->worker);
    if (!in_any_mode && !route__is_proxied(c, rq)) return route__after_jobs(c, rq);
    return rule->route != NULL ? rule->route(c, rq) : to_primaries(c, rq, rule);
}
