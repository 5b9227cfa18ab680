/* node/operator/admin/client.h: describes connections for the CLIENT command, and has helpers for
 * commands about the connection. They run on the connection's worker. */
#ifndef MOON_NODE_OPERATOR_ADMIN_CLIENT_H
#define MOON_NODE_OPERATOR_ADMIN_CLIENT_H

#include "node/core/conn.h"
#include "shard/exec/exec.h"

/* client_flags() writes the letters of the `flags` field of CLIENT LIST, or "N" if none apply. */
#define CLIENT_FLAGS_MAX 16
#define CLIENT_FLAGS_KNOWN "OSPxXbtRBcUreTIN"
void client_flags(const struct conn *c, char flags[static CLIENT_FLAGS_MAX]);
/* Appends the connection's line of CLIENT LIST, without a newline. */
void client_print(const struct conn *c, struct buf *out);

/* Replies with an error and returns false if the name has a space or an unprintable character. */
bool client_check_name(struct call *c, struct bytes name);
/* The same for the limit on its length in a workspace. */
MUST_CHECK bool client_check_tenant_name(struct call *c, struct bytes name);
void client_set_name(struct session *s, struct bytes name);
/* Sets or clears an access bit of the session according to argv[2], ON or OFF, and replies. */
void client_set_access(struct call *c, enum exec_access bit);

/* The usual spec fields of a command about the connection. Other modules add subcommands to
 * CLIENT in their own tables. */
#define CONN_FLAGS (CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
#define CONN_ROW .acl = ACL_CONNECTION, .group = "connection", .complexity = "O(1)"

/* ---- clients.c: handlers for the command specs in client_cmd.c */
cmd_run_conn client_run_list, client_run_kill, client_run_unblock;

/* Ends the wait of a blocked client, as CLIENT UNBLOCK does. Returns false if it is not blocked. */
bool client_unblock(struct conn *c, bool by_error);

#endif
