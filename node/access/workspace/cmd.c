/* The WS command. Subcommands that change the catalog of workspaces run on every shard as one
 * transaction. Those that read it run on the connection's worker, against that shard's copy. */
#include "engines/search/aggregate/cursors.h"
#include "engines/search/records.h"
#include "engines/temporal/temporal.h"
#include "node/access/workspace/workspace_priv.h"
#include "node/core/commands.h"

#define RECORDS_BYTES 512u /* WAL space for one change of the workspace catalog. */
/* Hash buckets purged before WS DROP replies: about 10,000 keys per shard. */
#define DROP_FIRST_BUCKETS 2048u
#define ERR_STILL_DROPPING                                                                         \
    "OOM this workspace is still being dropped, and there is no memory to delete its other keys "  \
    "in one step. Try again when WS INFO no longer finds it, or use another id"

/* Finds a workspace by id. Returns NULL after replying an error. */
static struct workspace *find(const struct shard *s, struct bytes id, bool or_purging,
                              struct reply *reply)
{
    struct scope scope;
    if (!scope_from_id(id, &scope)) {
        reply_error(reply, WORKSPACE_BAD_ID);
        return NULL;
    }
    struct workspace *ws = workspace_find(s, scope_bytes(&scope));
    if (ws != NULL && (ws->state == WORKSPACE_ACTIVE ||
                       (or_purging && ws->state == WORKSPACE_DROPPED && ws->totals->keys > 0)))
        return ws;
    bool is_on_its_way =
        ws == NULL && workspace_is_defined != NULL && workspace_is_defined(scope_bytes(&scope));
    reply_error(reply, is_on_its_way ? "TRYAGAIN This node is still receiving the workspace"
                                     : WORKSPACE_NOT_FOUND);
    return NULL;
}

static void reply_id(struct reply *reply, const struct workspace_definition *def)
{
    char id[SCOPE_ID_TEXT];
    reply_bulk(reply, scope_id(scope_bytes(&def->scope), id));
}

/* ---- changing the catalog */

enum admission workspace__add_id(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    struct workspace_definition def;
    if (workspace_parse(rq->argv + 2, rq->argc - 2, &def) != NULL || def.scope.len > 0)
        return ADMISSION_RUN;
    struct scope scope = scope_new(!def.spread, reactor_now_ms(&w->shard.reactor));
    struct bytes *argv = arena_alloc(&w->args, (rq->argc + 2) * sizeof *argv);
    rq->argv = memcpy(argv, rq->argv, rq->argc * sizeof *argv);
    argv[rq->argc++] = BYTES_LIT("ID");
    argv[rq->argc++] = scope_id(scope_bytes(&scope), arena_alloc(&w->args, SCOPE_ID_TEXT));
    rq->wire_bytes += 2 * SCOPE_ID_TEXT;
    return ADMISSION_RUN;
}

/* Purges all remaining keys, so that a dropped workspace that is created again starts empty. */
static void finish_drop(struct exec *x, struct workspace *ws)
{
    ws->purge_cursor = 0;
    for (bool more = true; more;) {
        struct arena_mark mark = arena_mark(x->scratch);
        more = workspace_purge(x, ws, UINT32_MAX);
        arena_rewind(x->scratch, mark);
    }
}

static void run_create(struct exec *x)
{
    struct workspace_definition def;
    const char *error = workspace_parse(x->argv + 2, x->argc - 2, &def);
    if (error != NULL || def.scope.len == 0) {
        reply_error(x->reply, error != NULL ? error : WORKSPACE_BAD_ID);
    } else if (!workspace_may_purge_at_once(x, scope_bytes(&def.scope))) {
        reply_error(x->reply, ERR_STILL_DROPPING);
    } else if (exec_reserve(x, RECORDS_BYTES)) {
        struct workspace *was = workspace_find(x->shard, scope_bytes(&def.scope));
        bool was_dropped = was != NULL && was->state == WORKSPACE_DROPPED;
        exec_log_group_begin(x);
        workspace_put(x, &def, WORKSPACE_ACTIVE);
        if (was_dropped) finish_drop(x, was);
        exec_log_group_end(x);
        stat_bump(&x->shard->stats.dirty, 1);
        reply_id(x->reply, &def);
    }
}

static void run_quota(struct exec *x)
{
    const struct workspace *ws = find(x->shard, x->argv[2], false, x->reply);
    if (ws == NULL) return;
    struct workspace_definition def = ws->def;
    const char *error = workspace_parse_quotas(x->argv + 3, x->argc - 3, &def);
    if (error != NULL) {
        reply_error(x->reply, error);
    } else if (exec_reserve(x, RECORDS_BYTES)) {
        if (def.quota[QUOTA_OPS] != ws->def.quota[QUOTA_OPS]) ws->totals->ops_until_ns = 0;
        workspace_put(x, &def, WORKSPACE_ACTIVE);
        stat_bump(&x->shard->stats.dirty, 1);
        reply_ok(x->reply);
    }
}

static void run_drop(struct exec *x)
{
    struct workspace *ws = find(x->shard, x->argv[2], false, x->reply);
    if (ws == NULL || !exec_reserve(x, RECORDS_BYTES)) return;
    struct workspace_definition def = ws->def;
    exec_log_group_begin(x);
    workspace_put(x, &def, WORKSPACE_DROPPED);
    stat_bump(&x->shard->stats.dirty, 1);
    search_drop_scope(x, scope_bytes(&def.scope));
    search_end_cursors(scope_bytes(&def.scope));
    temporal_drop_scope(x, scope_bytes(&def.scope));
    /* bind.c purges the rest in the background. */
    (void)workspace_purge(x, ws, DROP_FIRST_BUCKETS);
    exec_log_group_end(x);
    reply_ok(x->reply);
}

/* ---- Subcommands that run on the connection's worker */

static void run_auth(struct call *c)
{
    struct conn *conn = call_conn(c);
    if (c->argc > 4 || workspace_is_bound(conn)) {
        reply_error(c->reply,
                    c->argc > 4 ? "ERR syntax error: use WS AUTH id [token]" : WORKSPACE_BOUND);
        return;
    }
    const struct workspace *ws = find(&conn->worker->shard, c->argv[2], false, c->reply);
    if (ws == NULL) return;
    const char *error;
    if (workspace_token_fits(&ws->def, c->argc > 3 ? c->argv[3] : BYTES_LIT("")))
        error = workspace_bind(conn, scope_bytes(&ws->def.scope));
    else if (ws->def.has_token)
        error = "WRONGPASS missing or wrong workspace token. Send WS AUTH id token, with the TOKEN "
                "of WS CREATE";
    else
        error = "ERR this workspace has no token. Send WS AUTH id alone";
    if (error != NULL)
        reply_error(c->reply, error);
    else
        reply_ok(c->reply);
}

static void reply_info(struct reply *r, const struct workspace *ws)
{
    const struct workspace_definition *def = &ws->def;
    reply_map(r, 13);
    reply_bulk_text(r, "id");
    reply_id(r, def);
    reply_pair(r, "name", bytes_view(def->name, def->name_len));
    reply_pair_i64(r, "created_at", scope_created_ms(scope_bytes(&def->scope)));
    reply_pair(r, "mode", bytes_of(def->spread ? "spread" : "tagged"));
    reply_pair(r, "state", bytes_of(ws->state == WORKSPACE_ACTIVE ? "active" : "dropping"));
    reply_pair(r, "prefix", scope_bytes(&def->scope));
    reply_pair_i64(r, "has_token", def->has_token);
    reply_pair_i64(r, "quota_keys", def->quota[QUOTA_KEYS]);
    reply_pair_i64(r, "quota_bytes", def->quota[QUOTA_BYTES]);
    reply_pair_i64(r, "quota_ops", def->quota[QUOTA_OPS]);
    /* The last WORKSPACE_INFO_SUMS fields are summed over a cluster. */
    reply_pair_i64(r, "keys", ws->totals->keys);
    reply_pair_i64(r, "bytes", ws->totals->bytes);
    reply_pair_i64(r, "quota_refusals", ws->totals->refusals);
}

static void run_info(struct call *c)
{
    struct bytes own = workspace_scope(call_conn(c));
    struct scope asked;
    if (scope_from_id(c->argv[2], &asked) && !scope_holds(own, scope_bytes(&asked))) {
        reply_error(c->reply, "NOPERM this connection is bound to another workspace. WS LIST shows "
                              "its id; for others use a connection that is not bound");
        return;
    }
    const struct workspace *ws = find(&call_conn(c)->worker->shard, c->argv[2], true, c->reply);
    if (ws != NULL) reply_info(c->reply, ws);
}

/* Ids are shown only to users who may read the workspace's keys, because WS AUTH needs only the
 * id if there is no token. */
static bool may_see(uint16_t user, struct bytes scope)
{
    return authority->may_read(user, scope, bytes_view(NULL, 0));
}

static void run_list(struct call *c)
{
    const struct conn *conn = call_conn(c);
    const struct workspace *ws;
    int64_t count = 0;
    struct reply_later later = reply_later(c->reply, '*');
    for (uint32_t i = 0; (ws = workspace_at(&conn->worker->shard, i)) != NULL; i++) {
        struct bytes scope = scope_bytes(&ws->def.scope);
        if (ws->state != WORKSPACE_ACTIVE || !scope_holds(workspace_scope(conn), scope)) continue;
        if (!workspace_is_bound(conn) && !may_see(conn->session.user, scope)) continue;
        reply_array(c->reply, 3);
        reply_id(c->reply, &ws->def);
        reply_bulk(c->reply, bytes_view(ws->def.name, ws->def.name_len));
        reply_i64(c->reply, scope_created_ms(scope));
        count++;
    }
    reply_later_done(c->reply, later, count);
}

static void run_unknown(struct call *c)
{
    reply_error(c->reply, "ERR unknown WS subcommand. Try WS HELP.");
}

// clang-format off
#define ROW .group = "workspace", .since = "1.0.0"
#define CHANGES(more) .flags = CMD_WRITE | CMD_ADMIN | CMD_NOSCRIPT | (more), .spread = SPREAD_EVERY_OK, ROW
static const struct cmd_spec subs[] = {
    {.name = "AUTH", .run_conn = run_auth, .arity = -3, .flags = CMD_NOSCRIPT | CMD_NO_MULTI | CMD_STALE | CMD_FAST, .acl = ACL_CONNECTION, ROW, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .secrets = {.from = 3},
     .complexity = "O(log N), N the workspaces", .summary = "Binds the connection to a workspace.", .syntax = "id [token]"},
    {.name = "CREATE", .run = run_create, .arity = -3, CHANGES(CMD_DENYOOM | CMD_NEEDS_ID), .preset = PRESET_ADMIN, .proxy = VIA_CATALOG, .secrets = {.from = 3},
     .complexity = "O(log N), N the workspaces", .summary = "Creates a workspace and returns its id.",
     .syntax = "name [TAGGED | SPREAD] [TOKEN token] [KEYS count] [BYTES size] [OPS rate] [ID id]"},
    {.name = "DROP", .run = run_drop, .arity = 3, CHANGES(CMD_SHRINKS), .preset = PRESET_ADMIN, .proxy = VIA_CATALOG, .temporal = HISTORY_RECORDED,
     .complexity = "O(N), N its keys, in the background", .summary = "Deletes a workspace with its keys and indexes.", .syntax = "id"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, ROW, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .script = IN_SCRIPT_RUNS,
     .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "INFO", .run_conn = run_info, .arity = 3, .flags = CMD_NOSCRIPT | CMD_STALE, .acl = ACL_CONNECTION, ROW, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .proxy = VIA_CATALOG_SUM,
     .complexity = "O(log N), N the workspaces", .summary = "Returns the definition and the usage of a workspace.", .syntax = "id"},
    {.name = "LIST", .run_conn = run_list, .arity = 2, .flags = CMD_NOSCRIPT | CMD_STALE, .acl = ACL_CONNECTION, ROW, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT,
     .complexity = "O(N), N the workspaces", .summary = "Lists the workspaces.", .syntax = ""},
    {.name = "QUOTA", .run = run_quota, .arity = -5, CHANGES(0), .preset = PRESET_ADMIN, .proxy = VIA_CATALOG, .temporal = HISTORY_NONE,
     .complexity = "O(log N), N the workspaces", .summary = "Limits the keys, bytes or operations a second of a workspace.",
     .syntax = "id [KEYS count] [BYTES size] [OPS rate]"},
};
static const struct cmd_spec rows[] = {
    {.name = "WS", .run_conn = run_unknown, .arity = -2, ROW, .complexity = "Depends on subcommand.", .preset = PRESET_SESSION,
     .summary = "A container for commands about workspaces.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table workspace_cmds = {.rows = rows, .count = COUNT_OF(rows)};
