/* shard/cmd/db_args.h: the arguments of FLUSHDB, FLUSHALL and SWAPDB (scan.c). These functions need
 * no shard, and reply the error if they return false. */
#ifndef MOON_CMD_DB_ARGS_H
#define MOON_CMD_DB_ARGS_H

#include "shard/exec/exec.h"

MUST_CHECK bool db_args_of_flush(struct exec *x);
MUST_CHECK bool db_args_of_swap(struct exec *x, int64_t *a_out, int64_t *b_out);

#endif
