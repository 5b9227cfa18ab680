/* node/persistence/log_reload.h: DEBUG LOADAOF: while the node runs all keys are built again from the log. */
#ifndef MOON_NODE_PERSISTENCE_LOG_RELOAD_H
#define MOON_NODE_PERSISTENCE_LOG_RELOAD_H

#include "shard/exec/spec.h"

cmd_run_conn log_reload;

#endif
