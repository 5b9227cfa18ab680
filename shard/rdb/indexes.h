/* shard/rdb/indexes.h: what modules keep beside their keys. Redis's search indexes and dictionaries become the commands that make
 * them. Whatever else there is gets named in the server log, if in->reports. */
#ifndef MOON_RDB_INDEXES_H
#define MOON_RDB_INDEXES_H

#include "shard/rdb/in.h"

/* From the module's number on. The commands, if there are any, are in in->text[RDB_REWRITTEN] then. */
MUST_CHECK bool rdb_take_module_aux(struct rdb_in *in);

#endif
