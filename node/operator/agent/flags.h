/* node/operator/agent/flags.h: lets the modules above the agent add flags to this node's vitals. */
#ifndef MOON_NODE_OPERATOR_AGENT_FLAGS_H
#define MOON_NODE_OPERATOR_AGENT_FLAGS_H

#include "cluster/gossip/gossip.h"

/* Returns bits of enum vitals_flag. The control thread calls it. */
typedef uint32_t agent_flags_of(const struct topo_id *me);
/* Call it before the workers start. */
void agent_add_flags(agent_flags_of *source);

#endif
