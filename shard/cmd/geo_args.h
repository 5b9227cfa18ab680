/* shard/cmd/geo_args.h: helpers that geo.c and geo_search.c share, to parse units and coordinates
 * and to reply with distances. */
#ifndef MOON_CMD_GEO_ARGS_H
#define MOON_CMD_GEO_ARGS_H

#include "shard/ds/geo.h"
#include "shard/exec/exec.h"

/* Parses a longitude at argv[i] and a latitude after it. Returns false after an error reply. */
MUST_CHECK bool geo_arg_point(struct exec *x, uint32_t i, struct geo_point *out);
/* Parses m, km, ft or mi as a number of metres. Returns false after an error reply. */
MUST_CHECK bool geo_arg_unit(struct exec *x, uint32_t i, double *metres_out);
/* Replies with four decimals, as a string in both protocols. */
void geo_reply_distance(struct exec *x, double distance);
void geo_reply_point(struct exec *x, struct geo_point p);

#endif
