/* node/cluster/migration/replicas.c: keeps a slot from leaving with writes that the source's in-sync
 * replicas lack. A failover could lose the rest of their transaction, or its decision, while the
 * target keeps them. Worker 0 notes where the stream ends after the drain, and polls the replicas. */
#include "node/cluster/migration/migration_priv.h"
#include "node/data/replication/group/primary.h"

#define POLL_MS 1u

static struct {
    uint64_t version, stream; /* The map version and the stream for which `ends` was noted. */
    uint64_t ends[SHARDS_MAX];
    struct timer poll;
} awaited;

static void note_ends(uint64_t version)
{
    awaited.version = version;
    awaited.stream = flows.stream;
    for (uint32_t i = 0; i < node.shards; i++)
        awaited.ends[i] = stat_get(&flow__worker(i)->applied[i]);
}

/* A replica acknowledges even the first offset of a stream only when it has all that the primary
 * began with. One that does not answer leaves the in-sync set, and is then no longer awaited. */
static bool replicas_have_ends(void)
{
    if (flows.orders.role != GROUP_PRIMARY) return false;
    for (uint32_t k = 0; flows.leads && k < flow_primary.feeds_count; k++)
        for (uint32_t i = 0; flow_primary.feeds[k]->awaited && i < node.shards; i++)
            if (flow_primary.feeds[k]->lanes[i].applied < awaited.ends[i]) return false;
    return true;
}

static void on_poll(struct timer *t)
{
    (void)t;
    migration__follow_replicas(node.workers[0]);
}

void migration__follow_replicas(struct worker *w)
{
    assert(w->index == 0);
    struct migration_worker *s = migration__of(w);
    uint64_t version = s->map->version;
    if (!s->gives || s->replicated == version || node.stopping || !migration__drained(version))
        return;
    if (awaited.version != version || awaited.stream != flows.stream) note_ends(version);
    if (replicas_have_ends()) {
        s->replicated = version;
        migration_wake();
    } else if (!timer_armed(&awaited.poll)) {
        awaited.poll = (struct timer){.fire = on_poll};
        reactor_arm(&w->shard.reactor, &awaited.poll, POLL_MS);
    }
}

bool migration__replicated(uint64_t version)
{
    return migration__of(node.workers[0])->replicated >= version;
}
