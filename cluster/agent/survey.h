/* cluster/agent/survey.h: what is wrong with a cluster, for health checks, metrics and alerts. These functions are pure. */
#ifndef MOON_CLUSTER_AGENT_SURVEY_H
#define MOON_CLUSTER_AGENT_SURVEY_H

#include "cluster/agent/view.h"
#include "cluster/topology/show.h"

/* Counts the problems. If `lines` is not NULL, each is appended to it: the address of a node, a tab, a word for its kind, a tab,
 * a sentence that names the next step. */
struct cluster_health agent_survey(const struct agent_view *v, struct buf *lines);
/* Whether the node has its role, so that the next one may be restarted. */
bool agent_is_placed(const struct agent_view *v, struct topo_id node);

#endif
