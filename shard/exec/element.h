/* shard/exec/element.h: the limit on one element (node/access/workspace/DESIGN.md), for an element that grows over several
 * commands. It runs on the shard of the command. */
#ifndef MOON_EXEC_ELEMENT_H
#define MOON_EXEC_ELEMENT_H

#include "shard/exec/exec.h"

/* Returns the error if the workspace of `key` may not store an element of `bytes`, or else NULL. */
const char *element_refusal(const struct exec *x, struct bytes key, size_t bytes);

#endif
