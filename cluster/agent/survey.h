/* cluster/agent/survey.h: finds what is wrong with a cluster, for health checks, metrics and
 * alerts. The functions are pure; the control thread calls them. */
#ifndef MOON_CLUSTER_AGENT_SURVEY_H
#define MOON_CLUSTER_AGENT_SURVEY_H

#include "cluster/agent/view.h"
#include "cluster/topology/show.h"

/* Counts the problems. If `lines` is not NULL, each problem is appended as a line of four
 * tab-separated fields: the node's address, its code, a sentence that names the next step, and its
 * severity. */
struct cluster_health agent_survey(const struct agent_view *v, struct buf *lines);
/* Returns true if the node has taken up its role, so that a rolling restart may go on to the
 * next node. */
bool agent_is_placed(const struct agent_view *v, struct topo_id node);

#endif
