/* node/workspace/workspace_priv.h: what the files of this folder share. */
#ifndef MOON_NODE_WORKSPACE_WORKSPACE_PRIV_H
#define MOON_NODE_WORKSPACE_WORKSPACE_PRIV_H

#include "engines/workspace/workspace.h"
#include "node/workspace/workspace.h"

#define WORKSPACE_BOUND "ERR connection already bound to a workspace"

/* ---- rules.c */
void workspace__init_rules(void);
/* Of a command that workspace_allows(). False: its arguments do not say which of them are keys. */
bool workspace__rewrite(struct request *rq, struct bytes scope, struct arena *arena);
/* The row that runs in its place. */
const struct cmd_spec *workspace__spec(const struct workspace *ws, const struct cmd_spec *spec);
bool workspace__is_operation(const struct cmd_spec *spec); /* it counts for the OPS quota */

/* ---- quota.c */
bool workspace__take_operation(const struct workspace *ws, uint64_t now_ns);
/* Runs the registered command of x->spec->id unless it would pass the KEYS or BYTES quota. */
cmd_run workspace__run_within_quota;

#endif
