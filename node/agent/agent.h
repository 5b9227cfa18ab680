/* node/agent/agent.h: what the files of this folder share. All of it runs on the control thread. */
#ifndef MOON_NODE_AGENT_AGENT_H
#define MOON_NODE_AGENT_AGENT_H

#include "cluster/agent/plan.h"
#include "cluster/membership/membership.h"
#include "node/cluster/cluster.h"

static inline const struct topology *agent_topology(struct loop *l)
{
    return ctl_topology(loop_ctl(l));
}
static inline bool agent_leads(struct loop *l)
{
    return topo_id_equal(loop_leader(l), ctl_me(loop_ctl(l))) &&
           topology_level(agent_topology(l)) >= AGENT_LEVEL;
}

/* ---- vitals.c */
/* The cluster as this node sees it. `shape` is tried in place of the declared one, unless it is NULL. */
void agent_look(struct loop *l, const struct agent_shape *shape, struct agent_view *out);

/* ---- shape.c. The functions that return a text return NULL, or the error. */
/* UINT32_MAX: not given. */
struct shape_change {
    uint32_t primaries, replicas, mode, min_in_sync, replace_after_s;
    bool any;
};
const char *agent_parse_shape(const struct bytes *words, uint32_t count,
                              struct shape_change *out); /* on any thread */
/* What is not given stays as it is declared, or else as the cluster is now. */
const char *agent_change_shape(const struct shape_change *change, struct loop *l,
                               struct agent_shape *out);
/* The setting cluster-shape has not been compared with the cluster yet. */
bool agent_shape_is_pending(struct loop *l);

/* ---- jobs.c. As ctl_propose(), for an item of the agent. */
MUST_CHECK bool agent_put(struct loop *l, struct ctl_call *call, const char *name,
                          struct bytes value, const char **why_out);
MUST_CHECK bool agent_put_shape(struct loop *l, struct ctl_call *call,
                                const struct agent_shape *shape, const char **why_out);
MUST_CHECK bool agent_drop(struct loop *l, struct ctl_call *call, struct bytes name,
                           const char **why_out);
/* Whether a step of the present plan is what that job is for. */
bool agent_job_is_for(const struct topology *t, const struct agent_job *job,
                      const struct agent_step *step);

/* ---- events.c. Appends the kept events, oldest first, as lines: milliseconds since 1970, a tab, a sentence. */
void agent_events(struct loop *l, struct buf *out);

/* ---- reports.c. Each appends a table: a line of column names, and a line for each row, with tabs between the cells.
 * The name of a column of integers begins with '#'. */
void agent_report_shape(struct loop *l, struct buf *out);
void agent_report_plan(struct loop *l, const struct agent_shape *shape, struct buf *out);
void agent_report_jobs(struct loop *l, struct buf *out);
void agent_report_problems(struct loop *l, struct buf *out);
void agent_report_vitals(struct loop *l, struct buf *out);
void agent_report_events(struct loop *l, struct buf *out);
void agent_report_log(struct loop *l, struct buf *out);

#endif
