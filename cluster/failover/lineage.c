/* cluster/failover/lineage.c: compares the lineages of copies (see lineage.h). */
#include "cluster/failover/lineage.h"

#include "shard/base/assert.h"

static_assert(offsetof(struct lineage, offset) == 80, "no padding");

bool lineage_parse(struct bytes in, struct lineage *out)
{
    *out = (struct lineage){.flows = 0};
    if (in.len < offsetof(struct lineage, offset) || in.len > sizeof *out) return false;
    memcpy(out, in.data, in.len);
    return out->flows <= SHARDS_MAX && lineage_bytes(out).len == in.len;
}

uint64_t lineage_offset(const struct lineage *l)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < l->flows; i++)
        sum += l->offset[i];
    return sum;
}

bool lineage_is_torn(const struct lineage *l)
{
    for (uint32_t i = 0; i < l->flows && l->stream != 0; i++)
        if (l->offset[i] == 0) return true;
    return false;
}

bool lineage_is_foreign(const struct lineage *l, struct topo_id group)
{
    return !topo_id_is_none(l->group) && !topo_id_equal(l->group, group);
}

static enum lineage_order order_of(uint64_t a, uint64_t b)
{
    return a == b ? LINEAGE_SAME : a > b ? LINEAGE_AHEAD : LINEAGE_BEHIND;
}

static enum lineage_order compare_flows(const struct lineage *a, const struct lineage *b)
{
    assert(a->stream == b->stream && a->flows == b->flows);
    bool ahead = false, behind = false;
    for (uint32_t i = 0; i < a->flows; i++) {
        ahead |= a->offset[i] > b->offset[i];
        behind |= a->offset[i] < b->offset[i];
    }
    return ahead && behind ? LINEAGE_PARTED : order_of(ahead, behind);
}

enum lineage_order lineage_compare(const struct lineage *a, const struct lineage *b)
{
    if (!topo_id_is_none(b->group) && lineage_is_foreign(a, b->group)) return LINEAGE_PARTED;
    enum lineage_order order = order_of(a->history, b->history);
    if (order == LINEAGE_SAME && ((a->flags | b->flags) & LINEAGE_SUM) != 0)
        return order_of(lineage_offset(a), lineage_offset(b));
    if (order == LINEAGE_SAME && a->stream != 0 && a->stream == b->stream && a->flows == b->flows)
        return compare_flows(a, b);
    /* With the same primary, compare epochs: it begins a new replication stream whenever it gets a
     * replica after having had none. */
    if (order == LINEAGE_SAME) order = order_of(a->epoch, b->epoch);
    if (order == LINEAGE_SAME && a->stream != 0 && b->stream != 0) return LINEAGE_PARTED;
    if (order == LINEAGE_SAME) order = order_of(a->stream != 0, b->stream != 0);
    /* A later replication stream includes all data of the earlier one, but only on the shards that
     * have reached it. If some have not, neither copy contains the other. */
    return order != LINEAGE_SAME && lineage_is_torn(order == LINEAGE_AHEAD ? a : b) ? LINEAGE_PARTED
                                                                                    : order;
}

enum lineage_loss lineage_loss(const struct lineage *own, struct topo_id group, uint64_t history,
                               uint64_t stream, const struct lineage_source *source)
{
    assert(source->known);
    const struct lineage *fork = &source->fork;
    if (lineage_is_foreign(own, group) || (topo_id_is_none(own->group) && own->stream == 0))
        return LOSES_FOREIGN;
    /* After a rollback of the voters, two pasts can have the same numbers but other recoveries. */
    uint64_t recovered_in = source->recovered ? history : fork->recovered_in;
    if (recovered_in <= own->history && recovered_in != own->recovered_in)
        return LOSES_ACKNOWLEDGED;
    if (own->history > history) return LOSES_ACKNOWLEDGED;
    /* Even all the numbers can be the same. Only a stream's random id shows a common past. */
    bool is_related = own->stream != 0 && (own->stream == stream || own->stream == fork->stream);
    enum lineage_loss least = is_related ? LOSES_NOTHING : LOSES_TAIL;
    if (own->history == history) return least;
    /* Nothing is lost if the primary's copy contains ours. Without a replication stream there are
     * no offsets that could prove that. */
    if (own->history == fork->history && own->stream != 0 && lineage_covers(fork, own))
        return least;
    bool passed = own->history < fork->history && !lineage_is_torn(fork);
    if (fork->recovered_in > own->history || (source->recovered && !passed))
        return LOSES_ACKNOWLEDGED;
    /* Even in a sync mode these writes may have been acknowledged: a replica that was resumed from a
     * snapshot of its memory still counts as in sync. */
    return LOSES_TAIL;
}
