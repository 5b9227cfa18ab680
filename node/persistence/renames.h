/* node/persistence/renames.h: decides whether a RENAME is logged by its names (shard/exec/rename.h) or with its value. */
#ifndef MOON_NODE_PERSISTENCE_RENAMES_H
#define MOON_NODE_PERSISTENCE_RENAMES_H

#include "shard/exec/rename.h"

/* From now on always with the value, for a reader of the WAL that may see only some keys. Any thread. */
void renames_keep_values(void);
/* For rename_host. */
bool renames_may_log_names(const struct shard *s, const struct db_key *from,
                           const struct db_key *to);

#endif
