/* node/data/replication/group/align.c: keeps the flows of a replica that catches up near each other.
 *
 * Flows carry no times, and each is applied at its own speed. A replica could thus hold the keys that
 * one shard has deleted together with those that took their place on another. So once a shard has
 * shrunk by a step, the primary logs an empty transaction on all shards. No flow passes it before all
 * have reached it. */
#include "node/data/replication/group/primary.h"
#include "shard/base/memory/budget.h"

#define STEPS_PART 16u /* The steps of all shards together are this part of the process's limit. */

static struct level {
    _Alignas(64) int64_t bytes, grown; /* db_data_bytes() and db_grown_bytes() at the last look. */
    int64_t most; /* The most that it can have held since the last alignment. */
} levels[SHARDS_MAX];
static atomic_bool is_due;

int64_t flow__step_bytes(void)
{
    return (int64_t)(memory_budget.process_bytes / STEPS_PART / node.shards);
}

void flow__align_if_shrunk(const struct flow_worker *fw)
{
    const struct keyspace *ks = fw->worker->shard.ks;
    struct level *l = &levels[fw->worker->index];
    int64_t step = flow__step_bytes();
    if (step == 0 || node.shards == 1) return;
    int64_t grown = db_grown_bytes(ks), most = l->bytes + grown - l->grown;
    l->bytes = (int64_t)db_data_bytes(ks);
    l->grown = grown;
    if (most > l->most) l->most = most;
    if (l->most - l->bytes >= step && !atomic_exchange(&is_due, true)) flow__ask_pause();
}

void flow__align_paused(struct worker *w)
{
    assert(workers_are_paused());
    if (!atomic_exchange(&is_due, false)) return;
    for (uint32_t i = 0; i < node.shards; i++)
        levels[i].most = 0;
    if (!flows.leads || !flow_may_write(w) || node.shared.refusing != 0 || w->stage != WORKER_RUNS)
        return;
    uint64_t txid = node_txid(w);
    for (uint32_t i = 0; i < node.shards; i++) {
        shard_tx_begin(&node.workers[i]->shard, txid, shards_all());
        shard_tx_end(&node.workers[i]->shard);
    }
}
