/* shard/cmd/changes.h: as how many changes a command counts, for save points and rdb_changes_since_last_save: a commit is one,
 * and Redis counts elements. */
#ifndef MOON_CMD_CHANGES_H
#define MOON_CMD_CHANGES_H

#include "shard/exec/shard.h"

/* The commit before it was about so many. */
static inline void changes_were(struct exec *x, uint64_t elements)
{
    if (unlikely(elements != 1)) stat_bump(&x->shard->stats.dirty, elements - 1);
}

/* Redis tells watchers and tracking clients of some writes that leave the value as it was. Nothing is logged. */
static inline void changes_none_but_told(struct exec *x, const struct db_key *key)
{
    if (x->shard->watches.count != 0) watch_touch(&x->shard->watches, key, true);
}

#endif
