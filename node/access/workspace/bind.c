/* Binds connections to workspaces, admits their requests, and purges dropped workspaces, on each
 * worker's thread. A bound connection stores only the prefix. Each request looks the workspace
 * up in the catalog of the connection's own shard. */
#include <stdio.h>

#include "node/access/workspace/workspace_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/conn_memory.h"
#include "node/core/oversized.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/recess.h"
#include "node/requests/dispatch/script.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"

/* Hash buckets of a dropped workspace that are purged in one slice: about 300 keys. */
#define PURGE_BUCKETS 64u
#define WAITED_KEY_BYTES 256u
#define RETAINED_BYTES_MAX 256u
#define GONE "ERR workspace not found: it was dropped. Reconnect to use another workspace"

static _Thread_local char refusal[256];

struct bytes workspace_scope(const struct conn *c)
{
    return c != NULL && workspace_is_bound(c) ? scope_bytes(&c->scope) : BYTES_LIT("");
}

const char *workspace_bind(struct conn *c, struct bytes scope)
{
    if (workspace_is_bound(c)) return WORKSPACE_BOUND;
    struct conn_traits t = conn_traits(c);
    /* A peer follows its client, and is told only later to drop what that has left behind. */
    if (!conn_is_peer(c) && ((c->flags & (CONN_MULTI | CONN_TXN)) || one_address.watches(c) ||
                             t.subscriber || t.tracks || t.monitor || t.change_feed))
        return "ERR a connection with a transaction, subscriptions, tracking or MONITOR cannot "
               "enter a workspace. Send RESET first";
    const char *error = workspace_take_seat(c, scope);
    if (error != NULL) return error;
    struct binding *b = c->module[CONN_MODULE(workspace)] = mem_zalloc(MEM_CONN, sizeof *b);
    c->scope = scope_copy(scope);
    c->scope_slot = slot_of_key(scope);
    b->traffic = workspace__traffic(c);
    work_memory_release(&c->unread);
    c->unread = work_memory_for(scope);
    c->owes_input = true;
    conn_pace(c);
    c->session.access |= ACCESS_SCOPED;
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, workspace__begin_charging);
    conn_review(c);
    return NULL;
}

/* ---- Admitting and rewriting the requests of a bound connection */

bool (*workspace_is_defined)(struct bytes scope);

/* True if the cluster has this workspace although this node lacks it. That happens for a moment
 * after a full sync or a change of role. */
static bool is_on_its_way(struct bytes scope)
{
    return workspace_is_defined != NULL && workspace_is_defined(scope);
}

static const char *why_missing(struct bytes scope)
{
    if (node_loading() || (node.role_limits & ROLE_LOADING))
        return "LOADING Redis is loading the dataset in memory";
    return is_on_its_way(scope) ? "TRYAGAIN This node is still receiving the workspace" : GONE;
}

static const char *confine(struct request *rq, struct bytes scope, struct arena *arena)
{
    if (!workspace_allows(rq->spec)) {
        (void)snprintf(refusal, sizeof refusal,
                       "NOPERM '%s' is not allowed in a workspace: it is not limited to the "
                       "workspace's data. Use a connection that is not bound to one",
                       commands_full_name(rq->spec));
        return refusal;
    }
    enum rewrite_result result = workspace__rewrite(rq, scope, arena);
    if (likely(result == REWRITE_DONE)) return NULL;
    if (result == REWRITE_TOO_LARGE) return ERR_REQUEST_TOO_LARGE;
    (void)snprintf(refusal, sizeof refusal,
                   "ERR syntax error: cannot tell the keys of '%s'. Use: %s",
                   commands_full_name(rq->spec), rq->spec->syntax);
    return refusal;
}

/* The parser has made the arguments for this request alone. */
static const char *take_prefixed_key(struct request *rq, struct bytes scope)
{
    ((struct bytes *)(uintptr_t)rq->argv)[rq->spec->keys.first] = rq->key.name;
    rq->wire_bytes = (uint32_t)min_u64((uint64_t)rq->wire_bytes + scope.len, UINT32_MAX);
    return NULL;
}

static const char *charge(struct conn *c, const struct workspace *ws, const struct cmd_spec *spec)
{
    struct binding *b = workspace__binding(c);
    if (ws->def.quota[QUOTA_OPS] == 0 || b->charged == c->commands ||
        !workspace__is_operation(spec))
        return NULL;
    b->charged = c->commands;
    if (workspace__take_operation(ws, c->worker->shard.reactor.mono_ns)) return NULL;
    (void)snprintf(refusal, sizeof refusal,
                   "ERR workspace quota of %lld operations a second exceeded. Retry later, or have "
                   "it raised with WS QUOTA id OPS n",
                   (long long)ws->def.quota[QUOTA_OPS]);
    return refusal;
}

/* A blocked request gives up its turn and keeps its memory, which is many times the bytes of its keys' names. */
static bool is_too_large_to_block(const struct conn *c, const struct request *rq)
{
    if (likely(!(rq->spec->flags & CMD_BLOCKING))) return false;
    size_t bytes = rq->wire_bytes + (size_t)rq->argc * WAITED_KEY_BYTES;
    return bytes > SMALL_OUTPUT_BYTES && !account_takes_work(c->unread.tenant, bytes);
}

/* No quota counts a retention rule, and every shard has a copy. Longer ones that exist still load, and can be removed. */
static const char *refuse_rule(const struct workspace *ws, const struct request *rq)
{
    if (likely(rq->spec->rights != NEEDS_RETAIN) || rq->argc != 3 ||
        ws->def.quota[QUOTA_BYTES] == 0 || scope_strip(rq->argv[1]).len <= RETAINED_BYTES_MAX ||
        bytes_is(rq->argv[2], "0"))
        return NULL;
    return "ERR in a workspace with a quota, a retained prefix has at most 256 bytes: use a "
           "shorter one";
}

/* Rewrites the request of a connection in a workspace, in the batch's memory, or stalls c. Returns
 * NULL, or the error text. */
static const char *rewrite(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    struct bytes scope = workspace_scope(c);
    struct workspace *ws = workspace_active(&w->shard, scope);
    if (ws == NULL) {
        if ((rq->spec->flags & CMD_NO_AUTH) && workspace_allows(rq->spec)) return NULL;
        return why_missing(scope);
    }
    if (unlikely(ws->totals->flushing) && workspace__binding(c)->flush != c->commands) {
        workspace__wait_for_flush(c);
        return NULL;
    }
    /* What sets up a peer must not wait, because a commit that holds claims may follow it. */
    bool is_setup = conn_is_peer(c) && (rq->spec->flags & CMD_NO_AUTH);
    recess_note_admission(c->unread.tenant);
    if (!is_setup && !workspace__has_turn(c, ws)) return NULL;
    if (is_too_large_to_block(c, rq)) return ERR_ACCOUNT;
    /* The client's own node has added the prefixes, which it needs for routing, and counts OPS. */
    if (!conn_is_peer(c)) {
        const char *error = request_has_prefixed_key(rq) ? take_prefixed_key(rq, scope)
                                                         : confine(rq, scope, &w->args);
        if (error == NULL) error = refuse_rule(ws, rq);
        if (error == NULL) error = charge(c, ws, rq->spec);
        if (error != NULL) return error;
    } else if (rq->spec->run != commands_by_id(rq->spec->id)->run) {
        return NULL; /* A peers' command, such as @WAKELIST, only borrows the id of another. */
    }
    rq->spec = workspace__spec(ws, rq->spec);
    return NULL;
}

const struct cmd_spec *workspace_spec(const struct conn *c, const struct cmd_spec *spec)
{
    const struct workspace *ws =
        workspace_is_bound(c) ? workspace_active(&c->worker->shard, workspace_scope(c)) : NULL;
    return ws != NULL ? workspace__spec(ws, spec) : spec;
}

static enum admission admit(struct conn *c, struct request *rq)
{
    const char *error = rewrite(c, rq);
    if (error != NULL && rq->spec->proxy == VIA_WATCH && !conn_is_peer(c))
        multi_note_refused_watch(c);
    if (error != NULL) return dispatch_refuse(c, rq, error);
    if (conn_is_postponed(c)) return ADMISSION_WAIT;
    if ((rq->spec->flags & (CMD_WRITE | CMD_MAY_REPLICATE)) || (rq->spec->acl & ACL_TRANSACTION))
        c->flags |= CONN_OWES_WRITE;
    return ADMISSION_RUN;
}

/* Rewrites a command that a script calls, in the shard's scratch memory. */
static const char *confine_call(struct shard *s, struct bytes scope, struct request *rq)
{
    const struct workspace *ws = workspace_active(s, scope);
    const char *error = ws == NULL ? why_missing(scope) : confine(rq, scope, &s->scratch);
    if (error == NULL) rq->spec = workspace__spec(ws, rq->spec);
    return error;
}

struct bytes workspace__caller_scope(void)
{
    const struct conn *c = worker_self()->running;
    return c != NULL && workspace_is_bound(c) ? workspace_scope(c) : BYTES_LIT("");
}

/* ---- purging dropped workspaces */

/* Deletes some keys of a dropped workspace. A replica gets the deletions from its primary
 * instead. If the task stops early, cron() restarts it a second later. */
static bool purge_slice(struct task *t, uint32_t budget_us)
{
    struct workspace_worker *p = container_of(t, struct workspace_worker, purge);
    struct shard *s = p->shard;
    struct workspace *ws;
    (void)budget_us;
    while ((ws = workspace_at(s, p->purge_at)) != NULL &&
           (ws->state != WORKSPACE_DROPPED || ws->totals->keys == 0))
        p->purge_at++;
    if (ws == NULL || node.stopping || node_loading() || shard_keeps_keys(s->shared)) return false;
    /* Some of the keys to delete may be locked, so try again later. */
    uint32_t scope = key_locks_scope(scope_bytes(&ws->def.scope));
    if (claims_touch(s, scope)) {
        claims_ask_for_gap(worker_self(), scope);
        return true;
    }
    struct arena_mark mark = arena_mark(&s->scratch);
    struct exec x = s->run;
    /* Expired keys are deleted like the others, without an "expired" event. */
    x.access = ACCESS_EXPIRED;
    if (!workspace_purge(&x, ws, PURGE_BUCKETS)) p->purge_at++;
    arena_rewind(&s->scratch, mark);
    return true;
}

/* Closes a blocked, subscribed or tracking client of a dropped workspace. It may send no request, and
 * so never get an error. A peer ends with its client, to which its own end would look like a lost node. */
static void close_if_orphaned(struct conn *c, void *shard)
{
    if (workspace_is_bound(c) && !conn_is_peer(c) &&
        ((c->waits & WAIT_BLOCKED) || conn_traits(c).blocks_elsewhere ||
         conn_traits(c).subscriber || conn_traits(c).tracks) &&
        workspace_active(shard, workspace_scope(c)) == NULL && !is_on_its_way(workspace_scope(c)))
        conn_close_now(c);
}

static void cron(struct worker *w, int64_t now_ms)
{
    struct workspace_worker *p = module_state(w, workspace);
    (void)now_ms;
    if (!workspaces_sweep(&w->shard)) return;
    worker_each_conn(w, close_if_orphaned, &w->shard);
    p->purge_at = 0;
    task_wake(&w->shard.reactor.tasks, &p->purge);
}

/* ---- Hooks that the worker calls (node/core/module.h) */

static bool init(void)
{
    workspace__init_rules();
    script_host.confine = confine_call;
    script_host.caller_scope = workspace__caller_scope;
    script_shares_time = workspace__shares_time;
    return true;
}

static bool open_module(struct worker *w)
{
    struct workspace_worker *p = module_state(w, workspace);
    *p = (struct workspace_worker){
        .purge = {.run = purge_slice, .name = "dropped workspaces"},
        .shard = &w->shard,
        .poll.fire = workspace__poll,
        .waiting.tag = MEM_CONN,
        .turns = {.run = workspace__give_turns, .name = "turns of workspaces"},
        .turn_timer.fire = workspace__on_turn_timer};
    return true;
}

static void conn_closed(struct conn *c)
{
    if (!workspace_is_bound(c)) return;
    workspace__stop_waiting(c);
    workspace__flush_closed(c);
    mem_free(MEM_CONN, c->module[CONN_MODULE(workspace)], sizeof(struct binding));
    c->module[CONN_MODULE(workspace)] = NULL;
}

static void close_module(struct worker *w)
{
    buf_free(&((struct workspace_worker *)module_state(w, workspace))->waiting);
}

const struct worker_module workspace_module = {.close = close_module,
                                               .state_bytes = sizeof(struct workspace_worker),
                                               .open = open_module,
                                               .cron = cron,
                                               .conn_closed = conn_closed,
                                               .init = init,
                                               .admit[ADMIT_ADD_ID] = workspace__add_id,
                                               .admit[ADMIT_WORKSPACE] = admit,
                                               .admit[ADMIT_SLICES] = workspace__flush_in_slices};
