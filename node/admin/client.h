/* node/admin/client.h: connections as CLIENT tells of them. */
#ifndef MOON_NODE_ADMIN_CLIENT_H
#define MOON_NODE_ADMIN_CLIENT_H

#include "node/conn.h"
#include "shard/exec/exec.h"

/* Letters of `flags`; N: none. */
#define CLIENT_FLAGS_MAX 16
#define CLIENT_FLAGS_KNOWN "OPxbtRBcUreTN"
void client_flags(const struct conn *c, char flags[static CLIENT_FLAGS_MAX]);
void client_print(const struct conn *c,
                  struct buf *out); /* a line of CLIENT LIST, without its end */

/* Replies an error and returns false if the name has a space or a character that is not printable. */
bool client_check_name(struct call *c, struct bytes name);
void client_set_name(struct session *s, struct bytes name);
/* Sets or clears the bit as argv[2] says, ON or OFF, and replies. */
void client_set_access(struct call *c, enum exec_access bit);

/* The usual fields of a command about the connection. Features add subcommands to CLIENT in their own tables. */
#define CONN_FLAGS (CMD_NOSCRIPT | CMD_LOADING | CMD_STALE)
#define CONN_ROW .acl = ACL_CONNECTION, .group = "connection", .complexity = "O(1)"

/* ---- clients.c, for the rows of client_cmd.c */
cmd_run_conn client_run_list, client_run_kill, client_run_unblock;

#endif
