/* shard/rdb/indexes.h: the auxiliary data that modules store in an RDB file apart from their keys.
 * Redis's search indexes and dictionaries are translated into the commands that create them. Any
 * other data is skipped, and named in the server log if in->reports is set. */
#ifndef MOON_RDB_INDEXES_H
#define MOON_RDB_INDEXES_H

#include "shard/rdb/in.h"

/* Reads a module's auxiliary data, starting at the module ID. The resulting commands, if any, are
 * left in in->text[RDB_REWRITTEN]. */
MUST_CHECK bool rdb_take_module_aux(struct rdb_in *in);

/* ---- Writing indexes (indexes_save.c) */

#define RDB_INDEX_VERSION_WRITTEN 23u
struct rdb_synonym {
    struct bytes word, group;
};
struct rdb_index {
    struct bytes name;
    const struct bytes *options,
        *aliases; /* The options are the arguments of FT.CREATE after the name. */
    const struct rdb_synonym *synonyms; /* sorted by word */
    size_t options_count, aliases_count, synonyms_count;
};
/* Appends one index as data of the module type ft_index0. Returns NULL, or the reason why Redis
 * cannot represent the index, in which case nothing is appended. */
const char *rdb_save_index(struct buf *out, const struct rdb_index *ix);

#endif
