/* node/access/workspace/workspace.h: connections that are bound to a workspace, as the rest of the node
 * sees them. A workspace is a tenant, and its scope is the prefix that its keys and channels
 * carry. These functions run on the connection's worker. */
#ifndef MOON_NODE_ACCESS_WORKSPACE_WORKSPACE_H
#define MOON_NODE_ACCESS_WORKSPACE_WORKSPACE_H

#include "engines/workspace/workspace.h"
#include "node/core/worker.h"
#include "shard/base/scope.h"

static inline bool workspace_is_bound(const struct conn *c)
{
    return c->module[CONN_MODULE(workspace)] != NULL;
}
/* Returns the connection's prefix, which is empty if it is not bound. */
struct bytes workspace_scope(const struct conn *c);
/* Counts c as a connection of this workspace from now on, or of none if the prefix is empty. Returns NULL, or
 * the error that refuses it. */
MUST_CHECK const char *workspace_take_seat(struct conn *c, struct bytes scope);
/* True if `in_use` is nearly maxclients, and c's workspace has half of maxclients. It then gets no more. */
bool workspace_has_too_many(const struct conn *c, int64_t in_use);

/* Binds c to a workspace until it closes. Returns NULL, or the error text. */
const char *workspace_bind(struct conn *c, struct bytes scope);
bool workspace_allows(const struct cmd_spec *spec);
const struct cmd_spec *workspace_spec(const struct conn *c, const struct cmd_spec *spec);

/* ---- workspace-time-share, for work that does not pass admission (share.c) */
/* Charges a command to its workspace if it was slow. Call it on the thread that ran the command. */
void workspace_charge_time(struct shard *s, const struct request *rq, uint64_t ns);
/* Counts c's workspace, if any, as active. Returns true if it must wait for its earlier slow commands. */
bool workspace_owes_time(const struct conn *c);
void workspace_await_turn(struct conn *c); /* Postpones c's request until that is over. */

/* True for FT.CREATE, FT.DICTADD and the like, which store something on every shard. */
static inline bool workspace_is_definition(const struct cmd_spec *spec)
{
    return spec->proxy == VIA_CATALOG && (spec->flags & CMD_DENYOOM);
}
/* Returns the error text if a definition exceeds the BYTES quota of the workspace that it names, or the process's memory. */
const char *workspace_refuse_definition(const struct shard *s, const struct cmd_spec *spec,
                                        const struct bytes *argv, uint32_t argc);
/* Says that `name` is being defined, so that its workspace loses no keys for what that takes. */
void workspace_note_definition(const struct shard *s, struct bytes name);
#define WORKSPACE_DEFINES_TOO_MUCH                                                                 \
    "OOM the definitions of this workspace take too much memory on the cluster's nodes. "          \
    "Drop dictionaries, aliases or indexes, or give the nodes more memory"

/* Returns the error text if the workspace may not store the message of this MQ PUBLISH. */
const char *workspace_refuse_message(const struct shard *s, const struct request *rq);

/* This many fields at the end of WS INFO are summed over a cluster. */
#define WORKSPACE_INFO_SUMS 3

/* Returns true if the cluster has this workspace, whether or not this node has. node/cluster/catalog sets
 * it, and any worker may call it. */
extern bool (*workspace_is_defined)(struct bytes scope);

/* Returns true if the workspace may grow by this much, and otherwise replies the error. Under an
 * eviction policy it first evicts its own keys from these shards, which the caller holds. */
bool workspace_make_room(uint64_t shards, struct bytes scope, int64_t keys, int64_t bytes,
                         struct reply *reply);
/* The same for a commit of writes that maxmemory does not refuse, such as a RENAME from another node.
 * That may exceed the quotas by a quarter, and evicts nothing. */
bool workspace_takes_commit(const struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                            struct reply *reply);
/* Returns the error if a command of a transaction across nodes would store too large an element, or NULL.
 * The quotas are checked when it commits. */
const char *workspace_refuse_part(const struct shard *s, const struct request *rq,
                                  struct arena *scratch);

#endif
