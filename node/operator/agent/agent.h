/* node/operator/agent/agent.h: the functions shared by the files of the agent, which keeps the cluster in
 * its declared shape by carrying out the planner's steps (cluster/agent/plan.h). They run on the
 * control thread unless noted otherwise. */
#ifndef MOON_NODE_OPERATOR_AGENT_AGENT_H
#define MOON_NODE_OPERATOR_AGENT_AGENT_H

#include "cluster/agent/plan.h"
#include "cluster/membership/membership.h"
#include "node/cluster/member/cluster.h"

static inline const struct topology *agent_topology(struct loop *l)
{
    return ctl_topology(loop_ctl(l));
}
static inline bool agent_leads(struct loop *l)
{
    return topo_id_equal(loop_leader(l), ctl_me(loop_ctl(l)));
}

extern atomic_bool agent_is_paused; /* Any thread may read it. */

/* ---- Observing the cluster (vitals.c). */
/* Builds the planner's view of the cluster as this node sees it. If `shape` is not NULL, it
 * replaces the declared shape. */
void agent_look(struct loop *l, const struct agent_shape *shape, struct agent_view *out);

/* ---- Changing the declared shape (shape.c). The functions that return a string return NULL on
 * success, or the error. */
/* The options of a shape as they were given. UINT32_MAX marks one that was omitted. */
struct shape_change {
    uint32_t primaries, replicas, mode, min_in_sync, replace_after_s;
    bool any;
};
/* Parses the options. Any thread may call it. */
const char *agent_parse_shape(const struct bytes *words, uint32_t count, struct shape_change *out);
/* Computes the shape after a change. An omitted option keeps its declared value, or else the
 * cluster's current one. */
const char *agent_change_shape(const struct shape_change *change, struct loop *l,
                               struct agent_shape *out);
/* Returns true if the setting cluster-shape is set and has not been applied or rejected yet. */
bool agent_shape_is_pending(struct loop *l);

/* ---- The agent's items in the Raft log (jobs.c). The first three functions propose a change of
 * an item, and return like ctl_propose(). */
MUST_CHECK bool agent_put(struct loop *l, struct ctl_call *call, const char *name,
                          struct bytes value, const char **why_out);
MUST_CHECK bool agent_put_shape(struct loop *l, struct ctl_call *call,
                                const struct agent_shape *shape, const char **why_out);
MUST_CHECK bool agent_drop(struct loop *l, struct ctl_call *call, struct bytes name,
                           const char **why_out);
/* Returns true if `job` is the record of this step of the current plan. */
bool agent_job_is_for(const struct topology *t, const struct agent_job *job,
                      const struct agent_step *step);

/* ---- The source node's side of an agent job that moves slots (moves.c). */
/* Returns true if the step is a move whose source picks the slots itself. */
bool agent_weighs_slots(const struct agent_step *step);
void agent_begin_move(const struct agent_job *job);
/* Returns true if this node has found no slots worth moving for the balance
 * (VITALS_KEEPS_SLOTS). */
bool agent_keeps_slots(struct loop *l);

/* ---- Cluster events (events.c). agent_events() appends the stored events, oldest first. Each
 * line has the Unix time in milliseconds, a tab and a sentence. */
void agent_events(struct loop *l, struct buf *out);
void agent_note_event(struct bytes sentence); /* Every node calls it, as it learns of the event. */

/* ---- Reports (reports.c). Each function appends a tab-separated table whose first line has the
 * column names. The name of an integer column begins with '#'. */
void agent_report_shape(struct loop *l, struct buf *out);
void agent_report_plan(struct loop *l, const struct agent_shape *shape, struct buf *out);
void agent_report_jobs(struct loop *l, struct buf *out);
void agent_report_problems(struct loop *l, struct buf *out);
void agent_report_vitals(struct loop *l, struct buf *out);
void agent_report_events(struct loop *l, struct buf *out);
void agent_report_log(struct loop *l, struct buf *out);

#endif
