/* node/cluster/catalog/catalog.h: the catalog keeps the definitions of a cluster (users, settings,
 * functions, indexes, workspaces and so on) in the Raft log, so that every node has the same
 * ones. This header is its interface to dispatch, which calls it on the connection's worker.
 *
 * A change is queued, planned against the current generation, proposed, and answered once the
 * reachable nodes have applied it. If another change came first, it is planned again.
 *
 * Invariants:
 * - A change commits only if no other change came after the state that it was planned against.
 * - A node drops an index, library, workspace or retention rule only if the Raft log has its
 *   tombstone, and only after the node's own definitions have been merged into that log.
 * - A merge never deletes keys. A definition that loses a conflict is set aside in the Raft log. */
#ifndef MOON_NODE_CLUSTER_CATALOG_CATALOG_H
#define MOON_NODE_CLUSTER_CATALOG_CATALOG_H

#include "node/core/worker.h"

/* Returns true if the request changes a definition and the cluster keeps its definitions in the
 * Raft log. */
bool catalog_takes(const struct conn *c, const struct request *rq);
/* Replaces the command spec of a request that catalog_takes() accepts with one that sends it to
 * the catalog. The request then needs no slot and no primary. */
void catalog_take(struct request *rq);
/* Returns true if a change is all that the connection waits for. Its reply rests on the Raft log
 * alone, unless it is part of an EXEC's, which can hold the results of writes. */
bool catalog_has_all_pends(const struct conn *c);

/* Returns true if a flush has indexes or dictionaries to drop in this workspace. An empty scope
 * means outside all workspaces. */
bool catalog_has_flushable(struct bytes scope);
/* Drops the indexes and dictionaries of a flush. Argument 1 is the workspace's prefix. */
cmd_run_conn catalog_run_flushed;

/* Returns true if this node has just become a primary and is still merging and applying the
 * definitions. A call of a function, or a flush that drops indexes, must then be postponed. */
bool catalog_lags(const struct worker *w);

/* Says which commands MULTI may queue after a definition. The definition takes effect only after
 * the transaction has run, so commands that would depend on it are refused. */
enum catalog_followers { FOLLOWERS_ANY, FOLLOWERS_WRITES, FOLLOWERS_DEFINITIONS };
enum catalog_followers catalog_followers_of(const struct request *rq);
/* Checks a request that MULTI is to queue after a definition, and that is not itself a
 * definition. Returns NULL or the error. */
const char *catalog_refuses_follower(enum catalog_followers allowed, const struct request *rq);

/* The ADMIT_UNKNOWN hook. If rq is an "@APPLY command ..." from the catalog's own connection, it
 * turns rq into that command and returns true. */
bool catalog_own_command(struct conn *c, struct request *rq);

#endif
