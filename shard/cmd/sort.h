/* shard/cmd/sort.h: the keys that a SORT will read, for those who load them beforehand. It runs on
 * the thread that holds the sorted key's shard. */
#ifndef MOON_CMD_SORT_H
#define MOON_CMD_SORT_H

#include "shard/base/arena.h"
#include "shard/exec/spec.h"
#include "shard/types/record.h"

bool sort_has_patterns(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc);
/* Calls `each` with the names that BY and GET make of the elements of r. With LIMIT, those of GET
 * are left out, because few of them are read. The names lie in the arena. */
void sort_each_name(const struct bytes *argv, uint32_t argc, const struct record *r,
                    struct arena *arena, void (*each)(void *ctx, struct bytes name), void *ctx);

#endif
