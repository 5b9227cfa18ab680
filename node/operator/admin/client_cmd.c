/* node/operator/admin/client_cmd.c: commands about the connection itself, such as PING, SELECT and
 * CLIENT. They run on the connection's worker. The CLIENT subcommands about other connections
 * are in clients.c. */
#include <limits.h>

#include "cluster/topology/route.h"
#include "node/core/commands.h"
#include "node/operator/admin/client.h"
#include "node/operator/admin/pause.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch.h"
#include "version.h"

/* ---- PING, ECHO, QUIT, SELECT, RESET */

static void run_ping(struct call *c)
{
    if (c->argc > 2) {
        reply_error(c->reply, "ERR wrong number of arguments for 'ping' command");
    } else if (c->reply->proto == 2 && (call_conn(c)->flags & CONN_INSPECTED) &&
               conn_traits(call_conn(c)).subscriber) {
        /* A RESP2 subscriber gets the reply in the form of a message. */
        reply_array(c->reply, 2);
        reply_bulk_text(c->reply, "pong");
        reply_bulk(c->reply, c->argc == 2 ? c->argv[1] : BYTES_LIT(""));
    } else if (c->argc == 2) {
        reply_bulk(c->reply, c->argv[1]);
    } else {
        reply_status(c->reply, "PONG");
    }
}

static void run_echo(struct call *c)
{
    reply_bulk(c->reply, c->argv[1]);
}

static void run_quit(struct call *c)
{
    reply_ok(c->reply);
    conn_close_after_reply(call_conn(c));
}

static void follow_select(struct call *c, struct session *s)
{
    int64_t db;
    if (num_parse_i64(c->argv[1], &db) && db >= 0 && db < (int64_t)config.databases)
        s->db = (uint8_t)db;
}

static void run_select(struct call *c)
{
    int64_t db;
    const char *error = NULL;
    if (!num_parse_i64(c->argv[1], &db))
        error = ERR_NOT_INT;
    else if (db < INT_MIN || db > INT_MAX)
        error = "ERR value is out of range, value must between -2147483648 and 2147483647";
    else if (db < 0 || db >= (int64_t)config.databases)
        error = "ERR DB index is out of range";
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    call_conn(c)->session.db = (uint8_t)db;
    reply_ok(c->reply);
}

static void set_text(char **to, struct bytes from)
{
    if (*to != NULL) mem_free(MEM_CONN, *to, strlen(*to) + 1);
    *to = NULL;
    if (from.len == 0) return;
    *to = mem_alloc(MEM_CONN, from.len + 1);
    memcpy(*to, from.data, from.len);
    (*to)[from.len] = 0;
}

static void run_reset(struct call *c)
{
    struct session *s = &call_conn(c)->session;
    multi_reset(call_conn(c));
    FOR_MODULES(p, conn_reset)
    p->conn_reset(call_conn(c));
    set_text(&s->name, bytes_view("", 0));
    s->db = 0;
    s->proto = 2;
    s->access &= ACCESS_SCOPED; /* The connection stays in its workspace. */
    s->no_evict = s->readonly = false;
    s->reply_mode = REPLY_ON;
    c->reply->proto = 2;
    reply_status(c->reply, "RESET");
}

/* ---- CLIENT subcommands about this connection */

/* A name must be printable and have no spaces, so that each field of CLIENT LIST stays one word. */
static bool is_name(struct bytes v)
{
    for (size_t i = 0; i < v.len; i++)
        if (v.data[i] < '!' || v.data[i] > '~') return false;
    return true;
}

#define TENANT_NAME_BYTES_MAX (64u << 10)

bool client_check_tenant_name(struct call *c, struct bytes name)
{
    if (name.len <= TENANT_NAME_BYTES_MAX) return true;
    reply_error(c->reply, "ERR in a workspace, the name of a client has at most 64 KiB");
    return false;
}

static bool check_length(struct call *c, struct bytes name)
{
    return !(call_conn(c)->session.access & ACCESS_SCOPED) || client_check_tenant_name(c, name);
}

bool client_check_name(struct call *c, struct bytes name)
{
    if (is_name(name)) return check_length(c, name);
    reply_error(c->reply,
                "ERR Client names cannot contain spaces, newlines or special characters.");
    return false;
}

void client_set_name(struct session *s, struct bytes name)
{
    set_text(&s->name, name);
}

static void run_id(struct call *c)
{
    reply_i64(c->reply, (int64_t)call_conn(c)->id);
}

static void run_getname(struct call *c)
{
    const char *name = call_conn(c)->session.name;
    if (name == NULL)
        reply_null(c->reply);
    else
        reply_bulk_text(c->reply, name);
}

static void run_setname(struct call *c)
{
    if (!client_check_name(c, c->argv[2])) return;
    set_text(&call_conn(c)->session.name, c->argv[2]);
    reply_ok(c->reply);
}

static void run_setinfo(struct call *c)
{
    struct session *s = &call_conn(c)->session;
    char **to = bytes_is(c->argv[2], "lib-name")  ? &s->lib_name
                : bytes_is(c->argv[2], "lib-ver") ? &s->lib_ver
                                                  : NULL;
    if (to == NULL) {
        reply_errorf(c->reply, "ERR Unrecognized option '%.*s'",
                     (int)(c->argv[2].len < 128 ? c->argv[2].len : 128),
                     (const char *)c->argv[2].data);
        return;
    }
    if (!is_name(c->argv[3])) {
        reply_errorf(c->reply, "ERR %s cannot contain spaces, newlines or special characters.",
                     to == &s->lib_name ? "lib-name" : "lib-ver");
        return;
    }
    if (!check_length(c, c->argv[3])) return;
    set_text(to, c->argv[3]);
    reply_ok(c->reply);
}

static bool on_or_off(struct call *c, bool *out)
{
    *out = bytes_is(c->argv[2], "on");
    if (*out || bytes_is(c->argv[2], "off")) return true;
    reply_error(c->reply, ERR_SYNTAX);
    return false;
}

static void run_no_evict(struct call *c)
{
    if (on_or_off(c, &call_conn(c)->session.no_evict)) reply_ok(c->reply);
}

void client_set_access(struct call *c, enum exec_access bit)
{
    struct session *s = &call_conn(c)->session;
    bool on;
    if (!on_or_off(c, &on)) return;
    s->access = (uint8_t)(on ? s->access | bit : s->access & ~bit);
    reply_ok(c->reply);
}

static void follow_no_touch(struct call *c, struct session *s)
{
    if (bytes_is(c->argv[2], "on")) s->access |= ACCESS_NO_TOUCH;
    if (bytes_is(c->argv[2], "off")) s->access &= (uint8_t)~ACCESS_NO_TOUCH;
}

static void run_no_touch(struct call *c)
{
    client_set_access(c, ACCESS_NO_TOUCH);
}

/* Records the client's capabilities. Unknown ones are ignored, for forward compatibility. */
static void run_capa(struct call *c)
{
    for (uint32_t i = 2; i < c->argc; i++) {
        if (bytes_is(c->argv[i], "redirect")) call_conn(c)->session.takes_redirects = true;
        if (bytes_is(c->argv[i], "proxy")) call_conn(c)->session.wants_proxy = true;
        if (bytes_is(c->argv[i], "noproxy")) call_conn(c)->session.wants_proxy = false;
        if (bytes_is(c->argv[i], "node")) call_conn(c)->session.wants_node = true;
    }
    reply_ok(c->reply);
}

static void run_reply(struct call *c)
{
    struct session *s = &call_conn(c)->session;
    if (bytes_is(c->argv[2], "on")) {
        s->reply_mode = REPLY_ON;
        reply_ok(c->reply);
    } else if (bytes_is(c->argv[2], "off")) {
        s->reply_mode = REPLY_OFF;
    } else if (bytes_is(c->argv[2], "skip")) {
        if (s->reply_mode != REPLY_OFF) s->reply_mode = REPLY_SKIP_NEXT;
    } else {
        reply_error(c->reply, ERR_SYNTAX);
    }
}

static void run_info(struct call *c)
{
    struct buf line;
    buf_init(&line, MEM_REPLY);
    client_print(call_conn(c), &line);
    buf_add_byte(&line, '\n');
    reply_verbatim(c->reply, "txt", buf_bytes(&line));
    buf_free(&line);
}

/* The syntax of the filters that come from Valkey. */
#define MORE_FILTERS                                                                               \
    "[IP ip] [NAME name] [FLAGS flags] [LIB-NAME name] [LIB-VER version] [DB db] [CAPA capa] "     \
    "[NOT-ID client-id [client-id ...]] [NOT-TYPE type] [NOT-USER username] [NOT-ADDR ip:port] "   \
    "[NOT-LADDR ip:port] [NOT-IP ip] [NOT-NAME name] [NOT-FLAGS flags] [NOT-LIB-NAME name] "       \
    "[NOT-LIB-VER version] [NOT-DB db] [NOT-CAPA capa]"

// clang-format off
static const struct cmd_spec client_subs[] = {
    {.name = "CAPA", .run_conn = run_capa, .arity = -3, .flags = CONN_FLAGS | CMD_ALLOW_BUSY, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "8.0.0", .summary = "Announces a capability of the client.", .syntax = "capability [capability ...]"},
    {.name = "GETNAME", .run_conn = run_getname, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "2.6.9", .summary = "Returns the name of the connection.", .syntax = ""},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, .flags = CMD_LOADING | CMD_STALE, CONN_ROW, .preset = PRESET_SESSION, .script = IN_SCRIPT_RUNS, .traits = TRAIT_KEEPS_CACHING, .since = "5.0.0", .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "ID", .run_conn = run_id, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "5.0.0", .summary = "Returns the number of the connection, unique in the process.", .syntax = ""},
    {.name = "INFO", .run_conn = run_info, .arity = 2, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "6.2.0", .summary = "Returns facts about the connection.", .syntax = "", .tips = "nondeterministic_output"},
    {.name = "KILL", .run_conn = client_run_kill, .arity = -3, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(N), N the number of connections", .since = "2.4.0", .summary = "Closes connections.",
     .syntax = "<ip:port | <[ID client-id [client-id ...]] [TYPE <NORMAL | MASTER | SLAVE | REPLICA | PRIMARY | PUBSUB>] [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage] [IDLE idle] " MORE_FILTERS ">>"},
    {.name = "LIST", .run_conn = client_run_list, .arity = -2, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(N), N the number of connections", .since = "2.4.0", .summary = "Lists the connections.",
     .syntax = "[TYPE <NORMAL | MASTER | REPLICA | PUBSUB>] [ID client-id [client-id ...]] [USER username] [ADDR ip:port] [LADDR ip:port] [SKIPME <YES | NO>] [MAXAGE maxage] [IDLE idle] " MORE_FILTERS, .tips = "nondeterministic_output"},
    {.name = "NO-EVICT", .run_conn = run_no_evict, .arity = 3, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(1)", .since = "7.0.0", .summary = "Protects the connection from being closed for its memory.", .syntax = "<ON | OFF>"},
    {.name = "NO-TOUCH", .run_conn = run_no_touch, .follow = follow_no_touch, .arity = 3, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "7.2.0", .summary = "Keeps the connection's reads from touching the age of keys.", .syntax = "<ON | OFF>"},
    {.name = "PAUSE", .run_conn = pause_run, .arity = -3, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(1)", .since = "3.0.0", .summary = "Suspends the commands of all clients, or only their writes.", .syntax = "timeout [WRITE | ALL]"},
    {.name = "REPLY", .run_conn = run_reply, .arity = 3, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING | TRAIT_BREAKS_REPLIES, .since = "3.2.0", .summary = "Tells the server whether to reply.", .syntax = "<ON | OFF | SKIP>"},
    {.name = "SETINFO", .run_conn = run_setinfo, .arity = 4, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "7.2.0", .summary = "Records the name or version of the client library.", .syntax = "<LIB-NAME libname | LIB-VER libver>", .tips = "request_policy:all_nodes response_policy:all_succeeded"},
    {.name = "SETNAME", .run_conn = run_setname, .arity = 3, .flags = CONN_FLAGS, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_KEEPS_CACHING, .since = "2.6.9", .summary = "Names the connection.", .syntax = "connection-name", .tips = "request_policy:all_nodes response_policy:all_succeeded"},
    {.name = "UNBLOCK", .run_conn = client_run_unblock, .arity = -3, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(N), N the number of connections", .since = "5.0.0", .summary = "Ends the waiting of another connection.", .syntax = "client-id [TIMEOUT | ERROR]"},
    {.name = "UNPAUSE", .run_conn = pause_end, .arity = 2, .flags = CMD_ADMIN | CONN_FLAGS, .acl = ACL_CONNECTION | ACL_ADMIN | ACL_DANGEROUS, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .traits = TRAIT_KEEPS_CACHING, .complexity = "O(N), N the number of connections that wait", .since = "6.2.0", .summary = "Ends CLIENT PAUSE.", .syntax = ""},
};
static const struct cmd_spec rows[] = {
    {.name = "CLIENT", .arity = -2, .group = "connection", .preset = PRESET_ADMIN, .txn = IN_TXN_PLAIN, .since = "2.4.0", .complexity = "Depends on subcommand.", .summary = "A container for commands about connections.", .syntax = "", .subs = client_subs, .subs_count = COUNT_OF(client_subs)},
    {.name = "ECHO", .run_conn = run_echo, .arity = 2, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, CONN_ROW, .preset = PRESET_SESSION, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_ECHO, .since = "1.0.0", .summary = "Returns its argument.", .syntax = "message"},
    {.name = "PING", .run_conn = run_ping, .arity = -1, .flags = CMD_WHILE_SUBSCRIBED | CMD_FAST, CONN_ROW, .preset = PRESET_SESSION, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_PING, .since = "1.0.0", .summary = "Returns PONG, or its argument.", .syntax = "[message]", .tips = "request_policy:all_shards response_policy:all_succeeded"},
    {.name = "QUIT", .run_conn = run_quit, .arity = -1, .flags = CMD_WHILE_SUBSCRIBED | CONN_FLAGS | CMD_FAST | CMD_NO_AUTH | CMD_ALLOW_BUSY | CMD_AT_ONCE, CONN_ROW, .preset = PRESET_SESSION, .since = "1.0.0", .summary = "Closes the connection.", .syntax = ""},
    {.name = "RESET", .run_conn = run_reset, .arity = 1, .flags = CMD_WHILE_SUBSCRIBED | CONN_FLAGS | CMD_FAST | CMD_NO_AUTH | CMD_ALLOW_BUSY | CMD_AT_ONCE, CONN_ROW, .preset = PRESET_SESSION, .proxy = VIA_RESET, .traits = TRAIT_SETS_USER, .since = "6.2.0", .summary = "Puts the connection back into its first state.", .syntax = ""},
    {.name = "SELECT", .run_conn = run_select, .follow = follow_select, .arity = 2, .flags = CMD_LOADING | CMD_STALE | CMD_FAST, CONN_ROW, .preset = PRESET_SESSION, .proxy = VIA_ANY_NODE, .script = IN_SCRIPT_SELECT, .traits = TRAIT_SELECTS_DB, .since = "1.0.0", .summary = "Changes the database of the connection.", .syntax = "index"},
};
// clang-format on

const struct cmd_table client_cmds = {.rows = rows, .count = COUNT_OF(rows)};
