/* node/data/persistence/renames.h: decides whether a RENAME is logged as two key names
 * (shard/exec/rename.h) or with the whole value. Names suffice only if every reader of the
 * record also has the source key. The worker that runs the RENAME asks. */
#ifndef MOON_NODE_DATA_PERSISTENCE_RENAMES_H
#define MOON_NODE_DATA_PERSISTENCE_RENAMES_H

#include "shard/exec/rename.h"

/* Makes all later renames log the value, for a WAL reader that may see only some keys. Any
 * thread may call it. */
void renames_keep_values(void);
/* Implements rename_host.may_log_names. */
bool renames_may_log_names(const struct shard *s, const struct db_key *from,
                           const struct db_key *to);

#endif
