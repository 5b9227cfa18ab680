/* node/workspace/workspace_priv.h: what the files of this folder share. */
#ifndef MOON_NODE_WORKSPACE_WORKSPACE_PRIV_H
#define MOON_NODE_WORKSPACE_WORKSPACE_PRIV_H

#include "engines/workspace/workspace.h"
#include "node/workspace/workspace.h"

#define WORKSPACE_BOUND "ERR connection already bound to a workspace"

struct binding { /* of a connection */
    struct scope scope;
    uint64_t charged; /* of conn.commands: a request that had to wait is admitted again */
    uint64_t flush;   /* of conn.commands: its flush in slices; 0: none */
    bool waits;       /* for the end of a flush */
    bool waits_for_turn, is_counted;
};
static inline struct binding *workspace__binding(const struct conn *c)
{
    return c->part[CONN_PART(workspace)];
}

struct workspace_worker {
    struct task purge;
    struct shard *shard;
    uint32_t purge_at; /* in the catalog */
    struct timer poll; /* while one of its connections flushes in slices, or waits for that */
    struct buf
        waiting; /* pointers to the connections that wait for their turn; NULL: closed since */
    struct task turns;
    struct timer turn_timer;
};

/* ---- share.c */
extern uint32_t workspace__time_share; /* percent */
void workspace__begin_charging(void);
/* False: the request comes again later. */
bool workspace__has_turn(struct conn *c, struct workspace *ws);
bool workspace__give_turns(struct task *t, uint32_t budget_us);
void workspace__on_turn_timer(struct timer *t);
void workspace__stop_waiting(struct conn *c);

/* ---- flush.c */
void workspace__come_again(struct conn *c);     /* after conn_unblock(c, CONN_WAIT_ORDER) */
void workspace__wait_for_flush(struct conn *c); /* the request comes again afterwards */
void workspace__flush_closed(struct conn *c);
void workspace__poll(struct timer *t);

/* ---- rules.c */
void workspace__init_rules(void);
/* Of a command that workspace_allows(). False: its arguments do not say which of them are keys. */
bool workspace__rewrite(struct request *rq, struct bytes scope, struct arena *arena);
/* The row that runs in its place. */
const struct cmd_spec *workspace__spec(const struct workspace *ws, const struct cmd_spec *spec);
struct cmd_spec *workspace__slice_spec(const struct cmd_spec *flush);
bool workspace__is_operation(const struct cmd_spec *spec); /* it counts for the OPS quota */

/* ---- quota.c */
bool workspace__take_operation(const struct workspace *ws, uint64_t now_ns);
/* Runs the registered command of x->spec->id unless it would pass the KEYS or BYTES quota. */
cmd_run workspace__run_within_quota;
cmd_run workspace__run_if_history_fits; /* likewise, for one that adds only to history */

admit_step workspace__add_id;
/* False: rq is a flush that comes again. A slice of it may have been run. */
admit_step workspace__flush_in_slices;

#endif
