/* cli/agent.h: what other verbs need of the cluster's agent. */
#ifndef MOON_CLI_AGENT_H
#define MOON_CLI_AGENT_H

#include "cli/members.h"

/* Returns true if a shape is declared, so that the agent decides who serves what. An older node
 * gives false. */
bool agent_keeps_shape(struct peer *node);
/* Maps with the fields node, kind and problem. There are none for an older node, or a user who may not ask. */
const struct resp_value *agent_problems(struct peer *node);
/* Has the agent relieve the members that are marked to leave, and waits until they have left. */
enum cli_exit agent_retire(struct members *list, double wait_s);

#endif
