/* node/operator/admin/command_docs.h: COMMAND DOCS, which replies with the help texts of the command
 * specs and the argument tree parsed from each one's syntax string. */
#ifndef MOON_NODE_OPERATOR_ADMIN_COMMAND_DOCS_H
#define MOON_NODE_OPERATOR_ADMIN_COMMAND_DOCS_H

#include "shard/exec/spec.h"

/* Writes the whole reply of COMMAND DOCS [name ...]. Runs on the connection's worker. */
void command_docs(struct call *c);

#endif
