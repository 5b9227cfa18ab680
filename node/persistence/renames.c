#include "node/persistence/renames.h"

#include "cluster/topology/slotmap.h"
#include "engines/temporal/temporal.h"
#include "node/config/config.h"
#include "node/worker.h"
#include "shard/journal/follow.h"

static atomic_bool keeps_values;

void renames_keep_values(void)
{
    keeps_values = true;
}

/* Any node may get the record: as a replica, or with a slot that moves. */
static bool all_nodes_read_it(const struct slotmap *m)
{
    for (uint32_t i = 0; m != NULL && i < m->nodes_count; i++)
        if (!(m->nodes[i].info.flags & TOPO_NODE_READS_RENAME)) return false;
    return m != NULL;
}

bool renames_may_log_names(const struct shard *s, const struct db_key *from,
                           const struct db_key *to)
{
    /* A TXN runs commands on a shard of its own, and commits each key by itself. */
    if (s != &node.workers[s->index]->shard || keeps_values) return false;
    /* Slots of change capture from an earlier run, which their reader has not taken up yet. */
    if (s->journal != NULL && journal_awaits_holds(node.journal_set)) return false;
    /* The history of a key is rebuilt from that key's effects alone. */
    if (temporal_records(s, from) || temporal_records(s, to)) return false;
    /* A cluster copies and moves each slot by itself. */
    return !config.cluster_enabled || (from->slot == to->slot && worker_self()->map != NULL &&
                                       all_nodes_read_it(worker_self()->map));
}
