/* node/data/backup/rollback.c: what a member does about disks that were rolled back, on the control
 * thread. It notices that its own lacks an import, and sets its files aside when its history has
 * parted from the cluster's (cluster/membership/parting.c). */
#include "cluster/membership/parting.h"
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/group.h"
#include "node/data/persistence/aside.h"
#include "node/data/persistence/lives.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/log.h"
#include "shard/resp/fields.h"

static struct aside_job aside;

/* Returns true if an earlier process of this node is still its group's primary, and has imported
 * slots whose keys the WAL lacks. The commit of a migration names that process and a mark. */
static bool find_lost_import(const struct topology *t, struct topo_member me)
{
    const struct topo_group *g = topology_group_of(t, me.node);
    uint64_t former = 0, importer;
    if (g == NULL || !topo_id_equal(g->primary, me.node)) return false;
    for (uint32_t i = 0; i < g->members_count; i++)
        if (topo_id_equal(g->members[i].node, me.node)) former = g->members[i].incarnation;
    for (uint32_t i = 0; i < topology_migrations(t) && former != me.incarnation; i++) {
        const struct topo_migration *m = topology_migration_at(t, i);
        struct bytes mark = m->position;
        if (m->state == TOPO_MIG_DONE && topo_id_equal(m->target, g->id) &&
            num_parse_u64(fields_cut(&mark, ' '), &importer) && importer == former &&
            lives_contained(ancestry_parse_mark(mark)) == ANCESTRY_NO)
            return true;
    }
    return false;
}

static bool lacks_import(const struct group_inputs *in)
{
    static uint64_t version;
    static bool lacks;
    if (in->me.incarnation == 0 || version == topology_map_version(in->topology)) return lacks;
    bool lacked = lacks;
    version = topology_map_version(in->topology);
    lacks = find_lost_import(in->topology, in->me);
    if (lacks && !lacked)
        log_warning("group", "slots have moved to this node, but its WAL lacks their keys: was its "
                             "disk rolled back? It leads only after CLUSTER FAILOVER TAKEOVER");
    return lacks;
}

static void open_module(struct loop *l)
{
    (void)l;
    cluster_group_lacks_import = lacks_import;
}

static void tick(struct loop *l)
{
    struct group_report report;
    if (!membership_awaits_aside(l) || node_loading()) return;
    /* The copy must have the last acknowledged write, so wait until all shards have stopped. */
    const struct group_orders *orders = group_status(cluster_group()).orders;
    flow_report(&report);
    if (orders->role != GROUP_FENCED || report.serial != orders->serial) return;
    bool has_files = stat_get(&node.workers[0]->shard.log_stats.is_on) != 0 && cluster_keys() > 0;
    if (!has_files || aside_advance(&aside, ASIDE_AHEAD, &report.lineage))
        membership_is_set_aside(l);
}

const struct loop_module rollback_loop_module = {.open = open_module, .tick = tick};
