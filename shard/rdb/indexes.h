/* shard/rdb/indexes.h: what modules keep beside their keys. Redis's search indexes and dictionaries become the commands that make
 * them. Whatever else there is gets named in the server log, if in->reports. */
#ifndef MOON_RDB_INDEXES_H
#define MOON_RDB_INDEXES_H

#include "shard/rdb/in.h"

/* From the module's number on. The commands, if there are any, are in in->text[RDB_REWRITTEN] then. */
MUST_CHECK bool rdb_take_module_aux(struct rdb_in *in);

/* ---- indexes_save.c: the other way */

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
/* Appends one index of the module type ft_index0. Returns NULL, or why Redis cannot have it; nothing is appended then. */
const char *rdb_save_index(struct buf *out, const struct rdb_index *ix);

#endif
