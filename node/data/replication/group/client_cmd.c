/* node/data/replication/group/client_cmd.c: CLIENT DURABILITY, CLIENT TOKEN and READONLY with its
 * options. They run on the client's worker and store their settings in struct flow_client. */
#include <inttypes.h>

#include "node/core/commands.h"
#include "node/data/replication/group/client.h"
#include "node/operator/admin/client.h"
#include "shard/base/num.h"

static bool needs_cluster(struct call *c)
{
    if (call_conn(c)->worker->map != NULL) return false;
    reply_error(c->reply, "ERR This instance has cluster support disabled");
    return true;
}

static void run_durability(struct call *c)
{
    static const char *const names[] = {
        [TOPO_ASYNC] = "async", [TOPO_SYNC] = "sync", [TOPO_SYNC_FSYNC] = "sync-fsync"};
    if (needs_cluster(c)) return;
    struct flow_client *fc = flow__client(call_conn(c));
    if (c->argc == 2) {
        reply_bulk(c->reply, bytes_of(names[flow__level(fc)]));
        return;
    }
    for (uint32_t mode = TOPO_ASYNC; c->argc == 3 && mode <= TOPO_SYNC_FSYNC; mode++) {
        if (!bytes_is(c->argv[2], names[mode])) continue;
        fc->durability = (enum topo_mode)mode;
        reply_ok(c->reply);
        return;
    }
    reply_error(c->reply, "ERR CLIENT DURABILITY takes one of async, sync and sync-fsync");
}

/* ---- A token is a replication position as text: "group-history-stream-offset-offset…", in
 * decimal. */

static uint64_t group_number(void)
{
    uint32_t number;
    memcpy(&number, &flows.orders.group, sizeof number);
    return number;
}

static void run_token(struct call *c)
{
    struct buf text = {.tag = MEM_REPLY};
    if (needs_cluster(c)) return;
    flow__note_awaited();
    buf_addf(&text, "%" PRIu64 "-%" PRIu64 "-%" PRIu64, group_number(), flows.history,
             flows.stream);
    for (uint32_t i = 0; i < flows.count; i++) {
        /* Take the highest offset: on a replica, one shard may have served newer data than
         * another. */
        uint64_t most = 0;
        for (uint32_t shard = 0; shard < node.shards; shard++) {
            uint64_t applied = stat_get(&flow__worker(shard)->applied[i]);
            if ((flows.readers[i] >> shard & 1) && applied > most) most = applied;
        }
        buf_addf(&text, "-%" PRIu64, most);
    }
    reply_bulk(c->reply, buf_bytes(&text));
    buf_free(&text);
}

static bool parse_token(struct bytes text, struct flow_token *out)
{
    uint64_t numbers[3 + SHARDS_MAX] = {0};
    uint32_t count = 0;
    for (size_t at = 0, end = 0; at <= text.len; at = ++end) {
        while (end < text.len && text.data[end] != '-')
            end++;
        if (count == COUNT_OF(numbers) ||
            !num_parse_u64(bytes_view(text.data + at, end - at), &numbers[count++]))
            return false;
    }
    *out = (struct flow_token){.group = numbers[0], .history = numbers[1], .at.stream = numbers[2]};
    memcpy(out->at.offset, numbers + 3, sizeof out->at.offset);
    return count >= 3;
}

/* Returns true if this replica has applied the token's position. A token from an earlier primary
 * always counts as applied, because a new primary starts with all the writes that survived. */
bool flow__token_is_applied(const struct flow_token *t)
{
    if (flows.loading || flows.stream == 0 || t->group != group_number()) return false;
    if (t->at.stream != flows.stream) return t->at.stream == 0 || t->history < flows.history;
    for (uint32_t i = 0; i < flows.count; i++)
        if (flow__applied(i) < t->at.offset[i]) return false;
    return true;
}

/* ---- READONLY */

static void set_bounds(struct flow_client *fc, uint64_t max_lag_ms, const struct flow_token *after)
{
    mem_free(MEM_CONN, fc->after, sizeof *fc->after);
    fc->after = after != NULL ? mem_alloc(MEM_CONN, sizeof *after) : NULL;
    if (after != NULL) *fc->after = *after;
    fc->after_ms = 0;
    fc->max_lag_ms = max_lag_ms;
}

static void run_readonly(struct call *c)
{
    struct flow_token token, *after = NULL;
    uint64_t max_lag_ms = 0;
    const char *error = NULL;
    for (uint32_t i = 1; i < c->argc && error == NULL; i += 2) {
        bool lag = bytes_is(c->argv[i], "maxlag");
        if (i + 1 == c->argc || !(lag || bytes_is(c->argv[i], "after")))
            error = "ERR wrong number of arguments for 'readonly' command";
        else if (lag && (!num_parse_u64(c->argv[i + 1], &max_lag_ms) || max_lag_ms == 0 ||
                         max_lag_ms > INT64_MAX))
            error = "ERR MAXLAG takes a positive number of milliseconds";
        else if (!lag && !parse_token(c->argv[i + 1], after = &token))
            error = "ERR AFTER takes a token that CLIENT TOKEN returned";
        /* A node that is starting knows no group yet, so it accepts any token here. Each read
         * checks the token's group again. */
        else if (!lag && group_number() != 0 && token.group != group_number())
            error = "ERR the token is from another group; ask this group's primary for one";
    }
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    if (needs_cluster(c)) return;
    set_bounds(flow__client(call_conn(c)), max_lag_ms, after);
    call_conn(c)->session.readonly = true;
    reply_ok(c->reply);
}

void flow_reset_client(struct conn *c)
{
    struct flow_client *fc = c->module[CONN_MODULE(flow)];
    if (fc == NULL) return;
    set_bounds(fc, 0, NULL);
    fc->durability = TOPO_ASYNC;
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "DURABILITY", .run_conn = run_durability, .arity = -2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "7.4.0", .summary = "Sets or returns what the connection's replies wait for in a cluster.", .syntax = "[ASYNC | SYNC | SYNC-FSYNC]"},
    {.name = "TOKEN", .run_conn = run_token, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "7.4.0", .summary = "Returns the node's replication position, for READONLY AFTER.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "CLIENT", .subs = subs, .subs_count = COUNT_OF(subs)},
    {.name = "READONLY", .run_conn = run_readonly, .arity = -1, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, .acl = ACL_CONNECTION, .group = "cluster", .preset = PRESET_ADMIN, .workspace = IN_WS_AS_SENT, .traits = TRAIT_SETS_MODE, .since = "3.0.0", .complexity = "O(1)", .summary = "Allows reads from a replica.", .syntax = "[MAXLAG milliseconds] [AFTER token]"},
};
// clang-format on

const struct cmd_table flow_cmds = {.rows = rows, .count = COUNT_OF(rows)};
