/* node/cluster/ways/way.c: names the way of a request at the one address, on its client's worker. A request
 * either runs whole on one primary, or its client's node commits it. */
#include "node/cluster/ways/ways_priv.h"
#include "node/operator/admin/info.h"

enum way way__of(const struct conn *c, const struct needs *n)
{
    bool may_commit = n->may_commit && across_is_on(c);
    if (n->is_for_all) {
        if (!n->must_leave && cluster_is_primary(c->worker) && !cluster_has_other_groups(c->worker))
            return WAY_HERE;
        return may_commit ? WAY_ACROSS : WAY_PRIMARIES;
    }
    bool splits = n->may_split && n->keys.several && (n->keys.apart || n->keys.marked);
    if (splits && cluster_opts.proxy_splits_keys) return WAY_SPLIT;
    if (n->roams || (n->keys.apart && may_commit)) return WAY_ACROSS;
    if (splits && cluster_crosses_slots()) return WAY_SPLIT;
    if (n->keys.apart) return WAY_NONE;
    if (n->keys.slot == NO_SLOT || (!n->must_leave && route__is_local(c, n->keys, n->writes)))
        return WAY_HERE;
    return n->needs_reply && may_commit ? WAY_ACROSS : WAY_FORWARDED;
}

void ways_info(struct info_writer *out, const struct info_sums *sums)
{
    static const char *const names[WAY_NONE] = {
        "way_here",          "way_forwarded",        "way_split",     "way_primaries", "way_across",
        "way_pipeline_read", "way_pipeline_claimed", "way_taken_back"};
    (void)sums;
    for (enum way way = 0; way < WAY_NONE; way++) {
        uint64_t count = 0;
        for (uint32_t i = 0; config.cluster_enabled && i < node.shards; i++)
            count +=
                stat_get(&((struct proxy_worker *)module_state(node.workers[i], proxy))->ways[way]);
        info_u64(out, names[way], count);
    }
}
