/* node/workspace/workspace.h: connections that are bound to a workspace, as the rest of the node sees them. */
#ifndef MOON_NODE_WORKSPACE_WORKSPACE_H
#define MOON_NODE_WORKSPACE_WORKSPACE_H

#include "engines/workspace/workspace.h"
#include "node/worker.h"
#include "shard/base/scope.h"

static inline bool workspace_is_bound(const struct conn *c)
{
    return c->part[CONN_PART(workspace)] != NULL;
}
struct bytes workspace_scope(const struct conn *c); /* empty: it is not bound */

/* What returns text returns NULL, or the error, which is good until the next call on this thread. */

/* For the rest of the connection's life. */
const char *workspace_bind(struct conn *c, struct bytes scope);
bool workspace_allows(const struct cmd_spec *spec);

#define WORKSPACE_INFO_SUMS 3 /* the last fields of WS INFO add up over a cluster */

#endif
