/* node/access/workspace/workspace_priv.h: what the files of this folder share. The state below belongs
 * to the connection's worker. */
#ifndef MOON_NODE_ACCESS_WORKSPACE_WORKSPACE_PRIV_H
#define MOON_NODE_ACCESS_WORKSPACE_WORKSPACE_PRIV_H

#include "engines/workspace/workspace.h"
#include "node/access/workspace/workspace.h"

#define WORKSPACE_BOUND "ERR connection already bound to a workspace"

struct binding { /* The state of a connection that is bound to a workspace. */
    /* The conn.commands last charged to the OPS quota, so that a stalled request is charged
     * once. */
    uint64_t charged;
    uint64_t flush;   /* conn.commands of the flush that this connection runs in slices, or 0. */
    uint64_t pass;    /* The loop iteration of the connection's last request. */
    uint64_t traffic; /* The connection's total bytes in and out at its last request. */
    uint64_t behind, behind_ms; /* The last request that waited for a flush, and since when. */
    bool waits_for_turn;
};
static inline struct binding *workspace__binding(const struct conn *c)
{
    return c->module[CONN_MODULE(workspace)];
}

static inline uint64_t workspace__traffic(const struct conn *c)
{
    return c->in_bytes + c->out_begin + c->out.len;
}

/* Returns the workspace prefix of the connection whose request this worker is running, for commands
 * without keys. */
struct bytes workspace__caller_scope(void);
bool workspace__takes_leases(const struct shard *s, struct bytes scope, struct reply *reply);

struct workspace_worker {
    struct task purge;
    struct shard *shard;
    uint32_t purge_at; /* Catalog index of the dropped workspace that is being purged. */
    /* Armed while a connection of this worker runs a sliced flush or waits for one. */
    struct timer poll;
    /* Pointers to the connections that wait for their workspace's share of time. The entry of a
     * closed connection is NULL. */
    struct buf waiting;
    struct task turns;
    struct timer turn_timer;
};

/* ---- Limiting each workspace's share of a worker's time (share.c) */
extern uint32_t workspace__time_share; /* The workspace-time-share setting, in percent. */
/* The values of workspace-protect-latency. They say after which slow commands and transfers a
 * workspace pauses to protect other workspaces' latency. */
enum { PAUSE_AFTER_NONE, PAUSE_AFTER_LONG, PAUSE_AFTER_ALL };
extern uint32_t workspace__pauses_after;
void workspace__begin_charging(void);
bool workspace__shares_time(void);
/* Returns false if c must wait for its turn. Its request is then parsed again later. */
bool workspace__has_turn(struct conn *c, struct workspace *ws);
bool workspace__give_turns(struct task *t, uint32_t budget_us);
void workspace__on_turn_timer(struct timer *t);
void workspace__stop_waiting(struct conn *c);

/* ---- Flushing a workspace in slices (flush.c) */
/* Stalls c until the workspace's flush has ended. */
void workspace__wait_for_flush(struct conn *c);
void workspace__flush_closed(struct conn *c);
void workspace__poll(struct timer *t);

/* ---- Rewriting commands for a workspace (rules.c) */
void workspace__init_rules(void);
/* Adds the workspace's prefix to a request that workspace_allows(). It must not run if its keys
 * cannot be found among the arguments, or the process has no room for their copies. */
enum rewrite_result { REWRITE_DONE, REWRITE_NO_KEYS, REWRITE_TOO_LARGE };
enum rewrite_result workspace__rewrite(struct request *rq, struct bytes scope, struct arena *arena);
/* Returns the spec that runs in place of `spec` inside this workspace. */
const struct cmd_spec *workspace__spec(const struct workspace *ws, const struct cmd_spec *spec);
struct cmd_spec *workspace__slice_spec(const struct cmd_spec *flush);
/* True if the command counts toward the OPS quota. */
bool workspace__is_operation(const struct cmd_spec *spec);

/* ---- Enforcing quotas (quota.c) */
bool workspace__take_operation(const struct workspace *ws, uint64_t now_ns);
/* Runs the registered command with x->spec->id, unless it would exceed the KEYS or BYTES quota. */
cmd_run workspace__run_within_quota;
/* Returns true if that command may store a computed value that adds `bytes`. */
bool workspace__takes_result(const struct shard *s, struct bytes scope, int64_t bytes);
/* Runs a command that needs a little memory to use stored data, such as XREADGROUP, unless the
 * workspace is far over its BYTES quota. */
cmd_run workspace__run_unless_far_over;
/* Runs a definition, unless the BYTES quota refuses it. */
cmd_run workspace__run_definition;
/* Checks the quota for a command that adds only to key history, and then runs it. */
cmd_run workspace__run_if_history_fits;

/* ---- The limit on one element (elements.c) */
/* Returns NULL, or the error text if one of the elements is too large. */
const char *workspace__refuse_elements(const struct workspace *ws, const struct bytes *elements,
                                       uint32_t count);
/* These return false after an error reply, if the command's arguments or a value that it has built
 * would store too large an element. */
bool workspace__takes_arguments(struct exec *x, const struct workspace *ws);
bool workspace__takes_value(struct exec *x, const struct record *r, const struct db_key *key);

admit_step workspace__add_id;
/* Returns false if rq is a flush that must be admitted again later. One slice of the flush may
 * have run by then. */
admit_step workspace__flush_in_slices;

#endif
