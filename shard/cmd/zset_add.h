/* shard/cmd/zset_add.h: lets other commands, such as GEOADD, run as a ZADD. */
#ifndef MOON_CMD_ZSET_ADD_H
#define MOON_CMD_ZSET_ADD_H

#include "shard/exec/exec.h"

void zset_run_add(struct exec *x); /* x->argv must be in the form of ZADD. */

#endif
