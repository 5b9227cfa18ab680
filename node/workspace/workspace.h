/* node/workspace/workspace.h: connections that are bound to a workspace, as the rest of the node sees them. */
#ifndef MOON_NODE_WORKSPACE_WORKSPACE_H
#define MOON_NODE_WORKSPACE_WORKSPACE_H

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
/* Rewrites a request of a bound connection, with memory of the batch. Or it makes c wait (conn.skip_batch). */
const char *workspace_admit(struct conn *c, struct request *rq);
/* The same for a command that a script calls, with the shard's scratch. */
const char *workspace_admit_call(struct shard *s, struct bytes scope, struct request *rq);
/* For a commit that adds so much. False: the refusal was replied. */
bool workspace_has_room(struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                        struct reply *reply);
/* True: rq is a flush that comes again. A slice of it may have been given to `place`, which runs that on every shard. */
typedef void workspace_place(struct worker *w, struct conn *c, struct request *rq);
bool workspace_flush_in_slices(struct conn *c, const struct request *rq, workspace_place *place);
bool workspace_allows(const struct cmd_spec *spec);
void workspace_add_id(struct worker *w, struct request *rq); /* CMD_NEEDS_ID */

#define WORKSPACE_INFO_SUMS 3 /* the last fields of WS INFO add up over a cluster */

#endif
