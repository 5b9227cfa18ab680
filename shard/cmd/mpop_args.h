/* shard/cmd/mpop_args.h: parses "numkeys key [key …] end [COUNT count]" for LMPOP and ZMPOP. */
#ifndef MOON_CMD_MPOP_ARGS_H
#define MOON_CMD_MPOP_ARGS_H

#include "shard/exec/exec.h"

struct mpop_args {
    uint32_t first, keys; /* The keys start at argv[first]. */
    bool other_end;       /* The client chose `other_end` of mpop_parse(), such as RIGHT or MAX. */
    uint64_t count;       /* COUNT, which defaults to 1. */
};
/* Parses the arguments from numkeys, at argv[at], on. Returns false after an error reply. */
MUST_CHECK bool mpop_parse(struct exec *x, uint32_t at, const char *end, const char *other_end,
                           struct mpop_args *out);
/* Finds the first key that exists, and sets *place_out to its index in argv, or to 0. Returns false
 * after an error reply if it has another type. As in Redis, later keys are not checked. */
MUST_CHECK bool mpop_find(struct exec *x, const struct mpop_args *args, enum value_type type,
                          uint32_t *place_out);
/* Like mpop_find(), for a blocking command. It also returns false if no key exists: the client is
 * then blocked, or has got the null reply of a timeout. */
MUST_CHECK bool mpop_find_or_wait(struct exec *x, const struct mpop_args *args,
                                  enum value_type type, uint32_t *place_out);

#endif
