/* node/data/replication/group/fsync.c: tracks, on each shard's thread, which replication offsets are
 * on this node's disk. A shard notes its applied offsets together with its WAL position, then
 * waits until the WAL is synced that far. The sync follows `appendfsync`, or starts at once if a
 * client waits for it. */
#include "node/data/replication/group/flow_priv.h"
#include "shard/base/planted.h"

void flow__want_fsync(uint32_t flow, uint64_t offset)
{
    uint64_t wanted = atomic_load(&flows.fsync_wanted[flow]);
    while (wanted < offset)
        if (atomic_compare_exchange_weak(&flows.fsync_wanted[flow], &wanted, offset)) {
            flow__wake(flows.readers[flow]);
            return;
        }
}

/* Returns true if all shards have synced their cross-shard transactions. Until then no offset is
 * durable, because recovery drops an incomplete transaction and everything after it. */
static bool transactions_are_synced(const struct shard *s)
{
    bool synced = !s->tail.unfinished;
    for (uint32_t i = 0; i < node.shards; i++)
        synced &= stat_get(&flow__worker(i)->tx_synced) == stat_get(&flow__worker(i)->tx_records);
    return synced;
}

/* Returns true if a client waits for what this shard has applied to be on disk. */
static bool is_awaited(const struct flow_worker *fw)
{
    for (uint32_t i = 0; i < flows.count; i++)
        if (flow__reads(fw, i) && fw->durable[i] < fw->applied[i] &&
            (flows.orders.mode == TOPO_SYNC_FSYNC ||
             atomic_load(&flows.fsync_wanted[i]) > fw->durable[i]))
            return true;
    return false;
}

static void ask_to_sync_transactions(void)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        struct flow_worker *other = flow__worker(i);
        if (stat_get(&other->tx_synced) != stat_get(&other->tx_records) &&
            !atomic_exchange(&other->tx_wanted, true))
            flow__wake(shard_bit(i));
    }
}

static bool complete(struct flow_worker *fw)
{
    assert(fw->tx_synced <= fw->fsync.tx_records && fw->fsync.tx_records <= fw->tx_records);
    assert(!flows.loading);
    fw->fsync.lsn = 0;
    /* Another shard may now answer a client, whose INFO must then count this sync. */
    shard_show_log(&fw->worker->shard);
    stat_set(&fw->tx_synced, fw->fsync.tx_records);
    if (fw->tx_wanted) fw->tx_wanted = false;
    if (!transactions_are_synced(&fw->worker->shard)) {
        if (is_awaited(fw)) flow__retry(fw);
        return false;
    }
    for (uint32_t i = 0; i < flows.count; i++) {
        assert(fw->durable[i] <= fw->fsync.applied[i] && fw->fsync.applied[i] <= fw->applied[i]);
        stat_set(&fw->durable[i], fw->fsync.applied[i]);
    }
    return true;
}

bool flow__fsync_step(struct flow_worker *fw)
{
    assert_slow(worker_is_self(fw->worker));
    struct flow_fsync *f = &fw->fsync;
    struct journal *log = fw->worker->shard.journal;
    if (log == NULL || flows.loading) {
        f->lsn = 0;
        return false;
    }
    bool rose = f->lsn != 0 && journal_durable_lsn(log) >= f->lsn && complete(fw);
    bool behind = fw->tx_synced != fw->tx_records, urgent = is_awaited(fw);
    bool always_syncs = flows.orders.mode == TOPO_SYNC_FSYNC;
    if (urgent && !always_syncs) ask_to_sync_transactions();
    urgent |= behind && (always_syncs || fw->tx_wanted);
    for (uint32_t i = 0; i < flows.count; i++)
        behind |= flow__reads(fw, i) && fw->durable[i] < fw->applied[i];
    if (behind && f->lsn == 0) {
        f->lsn = journal_lsn(log);
        f->tx_records = fw->tx_records;
        f->asked = false;
        memcpy(f->applied, fw->applied, flows.count * sizeof *f->applied);
        if (journal_durable_lsn(log) >= f->lsn || planted(FSYNC_SKIPPED))
            return complete(fw) || rose;
    }
    if (urgent && !f->asked) {
        journal_sync_now(log);
        f->asked = journal_safe_lsn(log) >= f->lsn;
    }
    return rose;
}
