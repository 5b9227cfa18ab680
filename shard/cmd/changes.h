/* shard/cmd/changes.h: counts a command's changes, for save points and rdb_changes_since_last_save.
 * A commit counts as one change, whereas Redis counts elements. */
#ifndef MOON_CMD_CHANGES_H
#define MOON_CMD_CHANGES_H

#include "shard/exec/shard.h"

/* Makes the preceding commit count as `elements` changes instead of one. */
static inline void changes_were(struct exec *x, uint64_t elements)
{
    if (unlikely(elements != 1)) stat_bump(&x->shard->stats.dirty, elements - 1);
}

/* Notifies watchers and tracking clients of a write that left the value unchanged, as Redis does
 * for some commands. Nothing is logged. */
static inline void changes_touch_only(struct exec *x, const struct db_key *key)
{
    if (x->shard->watches.count != 0) watch_touch(&x->shard->watches, key, true, false);
}

#endif
