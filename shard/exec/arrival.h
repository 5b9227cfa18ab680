/* shard/exec/arrival.h: stores a large value that a load has built, without a second copy in the WAL's
 * buffers. The value is logged piece by piece, as fast as the disk takes it, and only then enters the
 * keyspace. These functions run on the shard's thread, outside commands.
 *
 * A crash can leave a part of the value in the WAL, so this is only for loads that the next start
 * discards unless they were completed. Nothing else may write the key meanwhile. */
#ifndef MOON_EXEC_ARRIVAL_H
#define MOON_EXEC_ARRIVAL_H

#include "shard/exec/log_value.h"
#include "shard/types/value_walk.h"

struct arrival {
    struct shard *shard; /* NULL unless a value is arriving. */
    struct change change;
    struct value_pieces pieces;
    struct value_walk walk;
};

/* Takes ownership of r. Returns false, and does nothing, if it is a case for shard_put(). */
MUST_CHECK bool arrival_begin(struct arrival *a, struct shard *s, const struct db_key *key,
                              struct record *r);
/* Logs one piece. Returns RC_AGAIN if there are more, for which the caller waits while
 * journal_behind(). RC_OK means that the key is stored. After an error the value is gone. */
MUST_CHECK enum rc arrival_step(struct arrival *a);
void arrival_cancel(struct arrival *a);
/* Returns true if a WAL has the beginning of a value that is not in the keyspace yet. A checkpoint
 * that began now would lose that beginning. Call it while all shards are paused. */
bool arrival_is_under_way(void);

#endif
