/* node/data/persistence/renames.c: the conditions under which a RENAME may be logged without its
 * value (see renames.h). It runs on the worker that executes the command. */
#include "node/data/persistence/renames.h"

#include "cluster/topology/slotmap.h"
#include "engines/temporal/temporal.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "shard/journal/follow.h"

static atomic_bool keeps_values;

void renames_keep_values(void)
{
    keeps_values = true;
}

bool renames_may_log_names(const struct shard *s, const struct db_key *from,
                           const struct db_key *to)
{
    /* A TXN runs its commands on a private shard and commits each key separately, so its renames
     * must log the value. */
    if (s != &node.workers[s->index]->shard || keeps_values) return false;
    /* Change-capture slots from an earlier run exist but are not loaded yet, and may need the
     * value. */
    if (s->journal != NULL && journal_awaits_holds(node.journal_set)) return false;
    /* The history of a key is rebuilt from that key's effects alone, so it needs the value. */
    if (temporal_records(s, from) || temporal_records(s, to)) return false;
    /* A cluster copies and moves slots separately, so both keys must be in one slot. */
    return !config.cluster_enabled || from->slot == to->slot;
}
