/* shard/exec/loads.h: offloaded values are normally loaded before their request runs. Those that a
 * command must load itself stay in memory until it ends, so meter.c measures them. */
#ifndef MOON_EXEC_LOADS_H
#define MOON_EXEC_LOADS_H

#include "shard/exec/exec.h"

/* Loads the key's value if it is on disk. Returns false if the command has loaded too much already, and
 * must fail with ERR_BUDGET. exec_run_under_veto() does this for the keys in the arguments. */
MUST_CHECK bool exec_afford_load(struct exec *x, struct bytes name);

#endif
