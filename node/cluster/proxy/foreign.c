/* node/cluster/proxy/foreign.c: leaves out the keys that a node holds but does not own. While a slot is
 * being copied, two groups have its keys, and only the owner may count them in a cluster-wide
 * answer. It runs on the workers. */
#include "node/cluster/proxy/proxy_priv.h"
#include "shard/db/hidden.h"

bool *proxy_foreign_slots(const struct worker *w)
{
    const struct slotmap *m = w->map;
    uint16_t group = m->nodes[w->map_me].group;
    bool *foreign = memset(mem_alloc(MEM_REPLY, SLOT_COUNT), true, SLOT_COUNT);
    for (uint32_t i = 0; group != SLOTMAP_NONE && i < m->groups[group].ranges_count; i++) {
        struct topo_range r = m->ranges[m->groups[group].first_range + i];
        memset(foreign + r.first, false, r.last + 1u - r.first);
    }
    for (uint32_t i = 0; i < m->marks_count; i++)
        /* A slot that MIGRATE moves key by key has each key on only one node, so both nodes count
         * their own keys. */
        foreign[m->marks[i].slot] = false;
    return foreign;
}

bool *foreign__slots_of(const struct exec *x)
{
    return x->access & ACCESS_ONE_ADDRESS ? proxy_foreign_slots(worker_self()) : NULL;
}

void foreign__run_dbsize(struct exec *x)
{
    bool *foreign = proxy_foreign_slots(worker_self());
    uint64_t keys = db_count(x->ks, x->key.db) - db_count_in(x->ks, x->key.db, foreign);
    mem_free(MEM_REPLY, foreign, SLOT_COUNT);
    reply_i64(x->reply, (int64_t)keys);
}
