/* shard/rdb/templates.h: hashes of Redis 8.10 that share the names of their fields. Each is rewritten as a plain hash. */
#ifndef MOON_RDB_TEMPLATES_H
#define MOON_RDB_TEMPLATES_H

#include "shard/rdb/in.h"

MUST_CHECK bool rdb_take_template(struct rdb_in *in);
/* Reads a hash of one of the four RDB types that share field names. in->text[RDB_REWRITTEN] then
 * holds it as an RDB_HASH. */
MUST_CHECK bool rdb_rewrite_hash(struct rdb_in *in, uint8_t type);

#endif
