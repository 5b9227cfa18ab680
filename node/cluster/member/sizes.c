/* node/cluster/member/sizes.c: measures the slots of each shard on its own thread (see sizes.h). */
#include "node/cluster/member/sizes.h"

#include "node/cluster/member/cluster_priv.h"

static _Atomic uint64_t asked, answered[SHARDS_MAX];
static _Atomic uint64_t sizes[SLOT_COUNT], keys[SLOT_COUNT];

uint64_t sizes_ask(void)
{
    uint64_t ticket = ++asked;
    cluster__raise_version();
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
    return ticket;
}

struct db_slot_stats sizes_update(struct worker *w)
{
    struct db_slot_stats total = {0}, stats;
    struct db_list used;
    db_list_used(w->shard.ks, &used);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (slot_shard((uint16_t)slot, node.shards) != w->index) continue;
        db_slot_stats_in(w->shard.ks, &used, (uint16_t)slot, &stats);
        atomic_store_explicit(&sizes[slot], stats.bytes, memory_order_relaxed);
        atomic_store_explicit(&keys[slot], stats.keys, memory_order_relaxed);
        total.keys += stats.keys;
        total.bytes += stats.bytes;
    }
    return total;
}

struct db_slot_stats sizes_of(uint16_t slot)
{
    return (struct db_slot_stats){keys[slot], sizes[slot]};
}

void sizes__measure(struct worker *w)
{
    uint64_t ticket = asked;
    if (answered[w->index] == ticket) return;
    (void)sizes_update(w);
    answered[w->index] = ticket;
}

bool sizes_read(uint64_t ticket, uint64_t *bytes_out)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (answered[i] < ticket) return false;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        bytes_out[slot] = sizes[slot];
    return true;
}
