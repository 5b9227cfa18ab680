/* shard/exec/errors.h: what the codes of error replies mean to an operator. Any thread may ask. */
#ifndef MOON_EXEC_ERRORS_H
#define MOON_EXEC_ERRORS_H

#include "shard/base/bytes.h"

/* The entries of a table of error counts that only the watched codes may take. Scripts choose the
 * codes of their own errors, and would otherwise crowd these out. */
#define ERRORS_WATCHED 24u
bool error_is_watched(struct bytes code);

#endif
