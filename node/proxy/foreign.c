/* node/proxy/foreign.c: leaves out the keys that a node holds but does not own. While a slot is
 * being copied, two groups have its keys, and only the owner may count them in a cluster-wide
 * answer. It runs on the workers. */
#include "node/proxy/proxy_priv.h"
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
        /* With MIGRATE each key is on one node, so both nodes count theirs. */
        foreign[m->marks[i].slot] = false;
    return foreign;
}

static void count_own(struct worker *w, void *foreign, struct buf *out)
{
    uint64_t keys = db_count(w->shard.ks, 0) - db_count_in(w->shard.ks, 0, foreign);
    buf_add(out, &keys, sizeof keys);
}

static void reply_count(struct call *c, void *foreign, const struct bytes *parts, uint32_t count)
{
    int64_t sum = 0, keys;
    mem_free(MEM_REPLY, foreign, SLOT_COUNT);
    for (uint32_t i = 0; i < count; i++) {
        memcpy(&keys, parts[i].data, sizeof keys);
        sum += keys;
    }
    if (peer__layout_held(c)) reply_i64(c->reply, sum);
}

void foreign__run_dbsize(struct call *c)
{
    worker_everywhere(c, count_own, reply_count, proxy_foreign_slots(call_conn(c)->worker));
}
