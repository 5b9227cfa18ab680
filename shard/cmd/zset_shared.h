/* shard/cmd/zset_shared.h: the parts of sorted-set commands that other files use. */
#ifndef MOON_CMD_ZSET_SHARED_H
#define MOON_CMD_ZSET_SHARED_H

#include "shard/exec/exec.h"
#include "shard/types/zset.h"

void zset_run_add(struct exec *x); /* x->argv must be in the form of ZADD. */
/* Parses the arguments at `min` and `max` as a range of scores. Returns false after an error reply. */
MUST_CHECK bool zset_parse_scores(struct exec *x, uint32_t min, uint32_t max,
                                  struct zset_range *out);

#endif
