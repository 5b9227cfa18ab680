/* cli/agent.h: what other verbs need of the cluster's agent. */
#ifndef MOON_CLI_AGENT_H
#define MOON_CLI_AGENT_H

#include "cli/members.h"
#include "shard/resp/problems.h"

/* Returns true if a cluster shape is declared, so that the agent assigns roles and slots. An older
 * node gives false. */
bool agent_keeps_shape(struct peer *node);
/* Returns the agent's problems as maps with the fields node, kind and problem. The list is empty
 * for an older node, or a user without the permission. */
const struct resp_value *agent_problems(struct peer *node);
struct problem agent_problem_of(const struct resp_value *row);
/* Makes the agent drain the members that are marked to leave, and waits until they have left. */
enum cli_exit agent_retire(struct members *list, double wait_s);

#endif
