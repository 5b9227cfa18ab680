/* QUERY LIST, KILL and STATS. They run on the connection's thread and ask no shard, so they work
 * while a query occupies one. A connection in a workspace sees only that workspace's queries.
 * At the one address they cover all nodes. */
#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "shard/exec/running.h"
#include "shard/exec/shapes.h"

struct listing {
    struct reply *reply;
    uint64_t now_ns;
    int64_t count;
};

static void reply_query(void *ctx, const struct running_query *q)
{
    struct listing *l = ctx;
    struct reply *r = l->reply;
    const struct query_facts *f = &q->facts;
    char id[SCOPE_ID_TEXT];
    l->count++;
    reply_map(r, 6);
    reply_bulk_text(r, "client");
    reply_i64(r, (int64_t)one_address.client_id(f->client));
    reply_bulk_text(r, "command");
    reply_bulk_text(r, commands_full_name(f->spec));
    reply_bulk_text(r, "name");
    reply_bulk(r, bytes_view(f->name, f->name_len));
    reply_bulk_text(r, "query");
    reply_bulk(r, bytes_view(f->text, f->text_len));
    reply_bulk_text(r, "duration_ms");
    reply_i64(r, l->now_ns > f->start_ns ? (int64_t)((l->now_ns - f->start_ns) / 1000000) : 0);
    reply_bulk_text(r, "workspace");
    reply_bulk(r, f->scope.len > 0 ? scope_id(scope_bytes(&f->scope), id) : BYTES_LIT(""));
}

static void run_list(struct call *c)
{
    struct listing l = {.reply = c->reply, .now_ns = clock_mono_ns(&clock_real)};
    size_t start = c->reply->out->len;
    struct reply_later later = reply_later(c->reply, '*');
    running_each(workspace_scope(call_conn(c)), reply_query, &l);
    reply_later_done(c->reply, later, l.count);
    one_address.merge_with_nodes(c, start, MERGE_QUERIES, c->argv, c->argc);
}

static void add_conn(void *conns, const struct running_query *q)
{
    buf_add(conns, &q->facts.client, sizeof q->facts.client);
}

static bool kill_queries(struct bytes scope, uint64_t client)
{
    struct buf conns = {.tag = MEM_REPLY};
    bool any = false;
    running_each(scope, add_conn, &conns);
    const uint64_t *ids = (const void *)conns.data;
    for (size_t i = 0; i < conns.len / sizeof *ids; i++)
        if (one_address.client_id(ids[i]) == client) any |= running_kill(scope, ids[i]);
    buf_free(&conns);
    return any;
}

static void run_kill(struct call *c)
{
    size_t start = c->reply->out->len;
    uint64_t client;
    if (num_parse_u64(c->argv[2], &client))
        reply_i64(c->reply, kill_queries(workspace_scope(call_conn(c)), client));
    else
        reply_error(c->reply, "ERR QUERY KILL takes the id of a client, as QUERY LIST shows it");
    one_address.merge_with_nodes(c, start, MERGE_ANY, c->argv, c->argc);
}

static void run_stats(struct call *c)
{
    size_t start = c->reply->out->len;
    struct buf rows = {.tag = MEM_REPLY};
    if (c->argc == 2) {
        shapes_list(workspace_scope(call_conn(c)), &rows);
        shapes_reply(&rows, c->reply);
        buf_free(&rows);
    } else if (c->argc == 3 && bytes_is(c->argv[2], "RESET")) {
        shapes_reset(workspace_scope(call_conn(c)));
        reply_ok(c->reply);
    } else {
        reply_error(c->reply, "ERR syntax error: use QUERY STATS [RESET]");
        return;
    }
    one_address.merge_with_nodes(c, start, c->argc == 2 ? MERGE_SHAPES : MERGE_SUCCESS, c->argv,
                                 c->argc);
}

// clang-format off
#define ROW .group = "server", .since = "1.0.0", .preset = PRESET_SESSION
#define ADMIN .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_ALLOW_BUSY, .complexity = "O(N), N the queries in flight"
static const struct cmd_spec subs[] = {
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, ROW, .script = IN_SCRIPT_RUNS,
     .complexity = "O(1)", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "KILL", .run_conn = run_kill, .arity = 3, ADMIN, ROW, .summary = "Ends the query or long command of a client.", .syntax = "client-id"},
    {.name = "LIST", .run_conn = run_list, .arity = 2, ADMIN, ROW, .summary = "Lists the queries and long commands in flight.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "STATS", .run_conn = run_stats, .arity = -2, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE, ROW, .complexity = "O(1)",
     .summary = "Lists the costliest shapes of searches, graph queries and transactions.", .syntax = "[RESET]", .tips = "nondeterministic_output"},
};
static const struct cmd_spec rows[] = {
    {.name = "QUERY", .arity = -2, ROW, .complexity = "Depends on subcommand.", .summary = "A container for commands about queries.",
     .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table query_cmds = {.rows = rows, .count = COUNT_OF(rows)};
