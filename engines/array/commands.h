/* engines/array/commands.h: helpers shared by the source files of the array commands. */
#ifndef MOON_ARRAY_COMMANDS_H
#define MOON_ARRAY_COMMANDS_H

#include "engines/array/effects.h"
#include "shard/exec/engine_key.h"

/* The following helpers return false after they have sent an error reply. */
MUST_CHECK bool array__arg_index(struct exec *x, uint32_t i, uint64_t *out);
MUST_CHECK bool array__arg_limit(struct exec *x, uint32_t i, int64_t *out);
/* *out is NULL if the key is missing. */
MUST_CHECK bool array__read(struct exec *x, struct array **out);

void array__reply_index(struct reply *r, uint64_t index);

cmd_run array__run_get, array__run_mget, array__run_getrange, array__run_scan, array__run_len,
    array__run_count, array__run_next, array__run_info, array__run_lastitems, array__run_op,
    array__run_grep;

#endif
