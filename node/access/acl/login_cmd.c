/* node/access/acl/login_cmd.c: AUTH and HELLO, which run on the connection's worker. */
#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/core/node.h"
#include "node/core/text.h"
#include "node/operator/admin/client.h"
#include "node/operator/config/config.h"

/* Only its next command binds the connection, so it can still log in as another user. On false it has
 * replied with an error. */
static bool take_seat(struct call *c)
{
    struct conn *conn = call_conn(c);
    const char *refusal = workspace_is_bound(conn)
                              ? NULL
                              : workspace_take_seat(conn, acl_workspace(conn->session.user));
    if (refusal == NULL) return true;
    reply_error(c->reply, refusal);
    conn_close_after_reply(conn);
    return false;
}

static void run_auth(struct call *c)
{
    if (c->argc > 3) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    if (c->argc == 2 && acl_has_no_password(ACL_DEFAULT)) {
        reply_error(c->reply, "ERR AUTH <password> called without any password configured for the "
                              "default user. Are you "
                              "sure your configuration is correct?");
        return;
    }
    struct bytes user = c->argc == 3 ? c->argv[1] : BYTES_LIT("default");
    if (acl_log_in(c, user, c->argv[c->argc - 1]) && take_seat(c)) reply_ok(c->reply);
}

static void reply_hello(struct call *c)
{
    struct conn *conn = call_conn(c);
    bool is_alone = one_address.is_standalone(conn);
    /* moonctl asks for the mode with a bare HELLO after HELLO 3, and takes the first field of that
     * name in any case. It must learn of the cluster, or it would back up one node only. */
    bool may_be_moonctl =
        is_alone && c->argc == 1 && conn->session.proto == 3 && conn->session.lib_name == NULL;
    char zone[256];
    config_lock();
    config_text("availability-zone", zone);
    config_unlock();
    reply_map(c->reply, 7 + may_be_moonctl + (zone[0] != '\0'));
    if (may_be_moonctl) {
        reply_bulk_text(c->reply, "MODE");
        reply_bulk_text(c->reply, "cluster");
    }
    reply_bulk_text(c->reply, "server");
    reply_bulk_text(c->reply, "redis");
    reply_bulk_text(c->reply, "version");
    reply_bulk_text(c->reply, REDIS_VERSION_SPOKEN);
    reply_bulk_text(c->reply, "proto");
    reply_i64(c->reply, conn->session.proto);
    reply_bulk_text(c->reply, "id");
    reply_i64(c->reply, (int64_t)conn->id);
    reply_bulk_text(c->reply, "mode");
    reply_bulk_text(c->reply, sentinel_port.mode_for(conn));
    reply_bulk_text(c->reply, "role");
    reply_bulk_text(c->reply, role_is_replica() && !is_alone ? "replica" : "master");
    reply_bulk_text(c->reply, "modules");
    reply_array(c->reply, 0);
    if (zone[0] == '\0') return;
    reply_bulk_text(c->reply, "availability_zone");
    reply_bulk_text(c->reply, zone);
}

struct hello {
    int64_t proto;
    bool auth, named;
    struct bytes user, password, name;
};

/* Parses the protocol version. On false it has replied with an error. */
static bool read_proto(struct call *c, struct hello *h)
{
    h->proto = call_conn(c)->session.proto;
    if (c->argc == 1) return true;
    if (!num_parse_i64(c->argv[1], &h->proto)) {
        reply_error(c->reply, "ERR Protocol version is not an integer or out of range");
        return false;
    }
    if (h->proto == 2 || h->proto == 3) return true;
    reply_error(c->reply, "NOPROTO unsupported protocol version");
    return false;
}

/* Parses all arguments of HELLO. On false it has replied with an error. */
static bool read_hello(struct call *c, struct hello *h)
{
    *h = (struct hello){.auth = false};
    if (!read_proto(c, h)) return false;
    for (uint32_t i = 2; i < c->argc; i++) {
        if (bytes_is(c->argv[i], "AUTH") && i + 2 < c->argc) {
            h->auth = true;
            h->user = c->argv[++i];
            h->password = c->argv[++i];
        } else if (bytes_is(c->argv[i], "SETNAME") && i + 1 < c->argc) {
            h->named = true;
            h->name = c->argv[++i];
            if (!client_check_name(c, h->name)) return false;
        } else {
            reply_errorf(c->reply, "ERR Syntax error in HELLO option '%.*s'",
                         (int)(c->argv[i].len < 128 ? c->argv[i].len : 128),
                         (const char *)c->argv[i].data);
            return false;
        }
    }
    return true;
}

static bool follows_auth(const struct bytes *argv, uint32_t i)
{
    return bytes_is(argv[i - 1], "auth") || bytes_is(argv[i - 2], "auth");
}

static void run_hello(struct call *c)
{
    struct session *s = &call_conn(c)->session;
    struct hello h;
    if (!read_hello(c, &h)) return;
    if (h.auth && !acl_log_in(c, h.user, h.password)) return;
    if (!s->authenticated) {
        reply_error(c->reply, "NOAUTH HELLO must be called with the client already authenticated, "
                              "otherwise the HELLO <proto> "
                              "AUTH <user> <pass> option can be used to authenticate the client "
                              "and select the RESP protocol "
                              "version at the same time");
        return;
    }
    if (h.named && acl_workspace(s->user).len > 0 && !client_check_tenant_name(c, h.name)) return;
    if (h.named) client_set_name(s, h.name);
    if (!take_seat(c)) return;
    s->proto = c->reply->proto = (uint8_t)h.proto;
    reply_hello(c);
}

static void follow_hello(struct call *c, struct session *s)
{
    struct hello h;
    if (!read_hello(c, &h) || (h.auth && !acl_try(s, h.user, h.password))) return;
    if (c->argc > 1) s->proto = (uint8_t)h.proto;
}

static void follow_auth(struct call *c, struct session *s)
{
    struct bytes user = c->argc == 3 ? c->argv[1] : BYTES_LIT("default");
    if (c->argc <= 3) (void)acl_try(s, user, c->argv[c->argc - 1]);
}

// clang-format off
static const struct cmd_spec rows[] = {
    {.name = "AUTH", .run_conn = run_auth, .follow = follow_auth, .arity = -2, .flags = CONN_FLAGS | CMD_FAST | CMD_NO_AUTH | CMD_ALLOW_BUSY, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_SETS_USER, .secrets = {.from = 1}, .since = "1.0.0", .summary = "Authenticates the connection.", .syntax = "[username] password"},
    {.name = "HELLO", .run_conn = run_hello, .follow = follow_hello, .arity = -1, .flags = CONN_FLAGS | CMD_FAST | CMD_NO_AUTH | CMD_ALLOW_BUSY, CONN_ROW, .preset = PRESET_SESSION, .traits = TRAIT_HANDSHAKE, .secrets = {.from = 2, .holds = follows_auth}, .since = "6.0.0", .summary = "Greets the server: protocol version, authentication, name.", .syntax = "[protover [AUTH username password] [SETNAME clientname]]"},
};
// clang-format on

const struct cmd_table login_cmds = {.rows = rows, .count = COUNT_OF(rows)};
