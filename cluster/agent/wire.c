/* cluster/agent/wire.c: the tables that map the messages of agent.proto to the structs of
 * items.h. They are constant, so any thread may use them. */
#include "cluster/agent/items.h"

#include "cluster/agent/agent.pb-c.h"
#include "cluster/wire_tables.h"

// clang-format off
WIRE_TABLE(agent__, agent_shape, shape,
      U32(agent_shape, primaries),
      U32(agent_shape, replicas),
      U8(agent_shape, mode),
      U32(agent_shape, min_in_sync),
      U32(agent_shape, replace_after_s),
      BOOL(agent_shape, paused));
WIRE_TABLE(agent__, agent_job, job,
      U64(agent_job, number),
      U32(agent_job, action),
      FIXED(agent_job, node),
      U64(agent_job, incarnation),
      FIXED(agent_job, group),
      FIXED(agent_job, source),
      FIXED(agent_job, migration),
      U32(agent_job, failures),
      BYTES(agent_job, text),
      BYTES(agent_job, error));
// clang-format on
