/* node/data/replication/cmd.c: the command specs of replication, and the handlers of ROLE and CLIENT
 * IMPORT-SOURCE. They run on the client's worker. */
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/follow.h"
#include "node/data/replication/psync/replicas.h"
#include "node/data/replication/role.h"
#include "node/data/replication/wait.h"
#include "node/operator/admin/client.h"

/* ---- ROLE */

struct listing {
    struct reply *reply;
    int64_t count;
};

static void list_replica(void *ctx, const struct role_replica *r)
{
    struct listing *l = ctx;
    char text[NUM_I64_TEXT_MAX];
    if (r->state != ROLE_ONLINE) return;
    reply_array(l->reply, 3);
    reply_bulk_text(l->reply, r->host);
    reply_bulk(l->reply, bytes_view(text, num_format_u64(text, r->port)));
    reply_bulk(l->reply, bytes_view(text, num_format_u64(text, r->offset)));
    l->count++;
}

static void run_role(struct call *c)
{
    static const char *const links[] = {"connect", "connecting", "sync", "connected"};
    if (call_conn(c)->flags & CONN_SENTINEL_PORT) {
        sentinel_port.reply_role(c->reply);
        return;
    }
    bool is_alone = one_address.is_standalone(call_conn(c));
    if (role_is_replica() && !is_alone) {
        struct role_primary p;
        (void)role_primary(&p);
        assert((size_t)p.link < COUNT_OF(links));
        reply_array(c->reply, 5);
        reply_bulk_text(c->reply, "slave");
        reply_bulk_text(c->reply, p.host);
        reply_i64(c->reply, p.port);
        reply_bulk_text(c->reply, links[p.link]);
        reply_i64(c->reply, p.link == ROLE_CONNECTED ? (int64_t)role_offset() : -1);
        return;
    }
    struct listing l = {.reply = c->reply};
    reply_array(c->reply, 3);
    reply_bulk_text(c->reply, "master");
    reply_i64(c->reply, (int64_t)role_offset());
    struct reply_later list = reply_later(c->reply, '*');
    if (!is_alone) role_each_replica(list_replica, &l);
    reply_later_done(c->reply, list, l.count);
}

static void run_import_source(struct call *c)
{
    if (!replication_opts.import_mode && !bytes_is(c->argv[2], "off"))
        reply_error(c->reply, "ERR Server is not in import mode: CONFIG SET import-mode yes first");
    else
        client_set_access(c, ACCESS_EXPIRED);
}

#define REPLICATION .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .complexity = "O(1)"
#define REPLICAOF                                                                                  \
    .run_conn = follow_run_replicaof, .arity = 3,                                                  \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE | CMD_NO_ASYNC_LOADING, REPLICATION
#define SYNCS                                                                                      \
    .run_conn = replicas_run_sync,                                                                 \
    .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_NO_ASYNC_LOADING | CMD_NO_MULTI, REPLICATION
#define WAITS .flags = CMD_BLOCKING, .acl = ACL_CONNECTION, .group = "generic", .complexity = "O(1)"

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "IMPORT-SOURCE", .run_conn = run_import_source, .arity = 3, .flags = CONN_FLAGS | CMD_NO_MULTI, CONN_ROW, .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .since = "8.1.0", .summary = "Lets the connection of a tool that copies data see expired keys.", .syntax = "<ON | OFF>"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLIENT", .subs = subs, .subs_count = COUNT_OF(subs)},
    {.name = "FAILOVER", .run_conn = failover_run, .arity = -1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_STALE, REPLICATION, .preset = PRESET_ADMIN, .since = "6.2.0", .summary = "Changes places with a replica, losing no write.", .syntax = "[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]"},
    {.name = "PSYNC", SYNCS, .arity = -3, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .traits = TRAIT_BREAKS_REPLIES, .since = "2.8.0", .summary = "Asks for the replication stream from an offset on.", .syntax = "replicationid offset"},
    {.name = "REPLCONF", .run_conn = replicas_run_replconf, .arity = -1, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_ALLOW_BUSY, REPLICATION, .preset = PRESET_ADMIN, .traits = TRAIT_BREAKS_REPLIES, .since = "3.0.0", .summary = "Tells a primary about its replica.", .syntax = "[option value [option value ...]]"},
    {.name = "REPLICAOF", REPLICAOF, .preset = PRESET_ADMIN, .since = "5.0.0", .summary = "Makes the node a replica of another, or a primary.", .syntax = "<host port | NO ONE>"},
    {.name = "ROLE", .run_conn = run_role, .arity = 1, .flags = CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_FAST, REPLICATION, .preset = PRESET_ADMIN, .since = "2.8.12", .summary = "Returns the node's part in replication.", .syntax = ""},
    {.name = "SLAVEOF", REPLICAOF, .preset = PRESET_ADMIN, .since = "1.0.0", .summary = "The old name of REPLICAOF.", .syntax = "<host port | NO ONE>"},
    {.name = "SYNC", SYNCS, .arity = 1, .preset = PRESET_ADMIN, .proxy = VIA_ONE_GROUP, .traits = TRAIT_BREAKS_REPLIES, .since = "1.0.0", .summary = "Asks for a snapshot and the replication stream.", .syntax = ""},
    {.name = "WAIT", .run_conn = wait_run, .arity = 3, WAITS, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .proxy = VIA_WAIT, .script = IN_SCRIPT_RUNS, .since = "3.0.0", .summary = "Returns how many replicas have the writes of this connection.", .syntax = "numreplicas timeout", .tips = "request_policy:all_shards response_policy:agg_min"},
    {.name = "WAITAOF", .run_conn = wait_run_aof, .arity = 4, WAITS, .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .proxy = VIA_WAIT, .script = IN_SCRIPT_RUNS, .since = "7.2.0", .summary = "Waits until the writes of this connection are on the disk.", .syntax = "numlocal numreplicas timeout", .tips = "request_policy:all_shards response_policy:agg_min"},
};
// clang-format on

const struct cmd_table replication_cmds = {.rows = rows, .count = COUNT_OF(rows)};
