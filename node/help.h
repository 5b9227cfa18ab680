/* node/help.h: HELP of a container, made of the rows of its subcommands. */
#ifndef MOON_NODE_HELP_H
#define MOON_NODE_HELP_H

#include "shard/exec/spec.h"

cmd_run_conn commands_run_help;

#endif
