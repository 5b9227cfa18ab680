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

struct census {
    bool *foreign;
    uint8_t db;
};

static void count_own(struct worker *w, void *census, struct buf *out)
{
    const struct census *s = census;
    uint64_t keys = db_count(w->shard.ks, s->db) - db_count_in(w->shard.ks, s->db, s->foreign);
    buf_add(out, &keys, sizeof keys);
}

static void reply_count(struct call *c, void *census, const struct bytes *parts, uint32_t count)
{
    int64_t sum = 0, keys;
    mem_free(MEM_REPLY, ((struct census *)census)->foreign, SLOT_COUNT);
    mem_free(MEM_REPLY, census, sizeof(struct census));
    for (uint32_t i = 0; i < count; i++) {
        memcpy(&keys, parts[i].data, sizeof keys);
        sum += keys;
    }
    if (peer__layout_held(c)) reply_i64(c->reply, sum);
}

void foreign__run_dbsize(struct call *c)
{
    struct census *s = mem_alloc(MEM_REPLY, sizeof *s);
    *s = (struct census){proxy_foreign_slots(call_conn(c)->worker), c->db};
    worker_everywhere(c, count_own, reply_count, s);
}
