/* node/cluster/member/upgrade_cmd.c: CLUSTER UPGRADE shows and raises the feature level of the cluster.
 * It runs on the connection's worker and reads that worker's slot map. Raising the level is a
 * Raft entry, which checks all nodes once more. */
#include "node/cluster/member/change.h"

#define NAMED_MAX 8u /* An error names at most this many nodes. */

static void add_address(struct buf *to, const struct topo_node_info *info)
{
    buf_addf(to, "%.*s:%u", (int)info->ip.len, (const char *)info->ip.data,
             info->port != 0 ? info->port : info->tls_port);
}

static void reply_node(struct reply *r, const struct slotmap_node *n)
{
    struct buf address = {.tag = MEM_CLUSTER};
    add_address(&address, &n->info);
    reply_map(r, 4);
    reply_bulk_text(r, "id");
    reply_bulk_text(r, topo_id_hex(n->info.id).text);
    reply_bulk_text(r, "address");
    reply_bulk(r, buf_bytes(&address));
    reply_bulk_text(r, "level");
    reply_i64(r, n->info.level);
    reply_bulk_text(r, "state");
    reply_bulk_text(r, n->down ? "failed" : "up");
    buf_free(&address);
}

/* Returns the newest level that any node supports, which is the target of an upgrade. */
static uint32_t newest_level(const struct slotmap *map)
{
    uint32_t newest = TOPOLOGY_LEVEL;
    for (uint32_t i = 0; i < map->nodes_count; i++)
        if (map->nodes[i].info.level > newest) newest = map->nodes[i].info.level;
    return newest;
}

static void reply_levels(struct reply *r, const struct slotmap *map)
{
    reply_map(r, 3);
    reply_bulk_text(r, "level");
    reply_i64(r, map->level);
    reply_bulk_text(r, "newest-level");
    reply_i64(r, newest_level(map));
    reply_bulk_text(r, "nodes");
    reply_array(r, map->nodes_count);
    for (uint32_t i = 0; i < map->nodes_count; i++)
        reply_node(r, &map->nodes[i]);
}

static bool refuse_older_nodes(struct reply *r, const struct slotmap *map, uint32_t level)
{
    struct buf names = {.tag = MEM_CLUSTER};
    uint32_t count = 0;
    for (uint32_t i = 0; i < map->nodes_count; i++) {
        const struct topo_node_info *info = &map->nodes[i].info;
        if (info->level >= level || ++count > NAMED_MAX) continue;
        if (count > 1) buf_addf(&names, ", ");
        add_address(&names, info);
        buf_addf(&names, " (%s)", topo_id_hex(info->id).text);
    }
    if (count > NAMED_MAX) buf_addf(&names, " and %u more", count - NAMED_MAX);
    if (count > 0)
        reply_errorf(r,
                     "ERR the upgrade cannot be finished while nodes run an older program: %.*s. "
                     "Upgrade or remove them first",
                     (int)names.len, (const char *)names.data);
    buf_free(&names);
    return count > 0;
}

/* Refuses to finish the upgrade while a node is down, since it may have to go back. */
static bool refuse_failed_node(struct reply *r, const struct slotmap *map)
{
    for (const struct slotmap_node *n = map->nodes; n < map->nodes + map->nodes_count; n++) {
        if (!n->down) continue;
        reply_errorf(
            r, "ERR the upgrade cannot be finished while node %s is down. Start or remove it first",
            topo_id_hex(n->info.id).text);
        return true;
    }
    return false;
}

static void finish(struct call *c, const struct slotmap *map)
{
    uint32_t level = newest_level(map);
    if (map->level >= level)
        reply_ok(c->reply);
    else if (!refuse_older_nodes(c->reply, map, level) && !refuse_failed_node(c->reply, map))
        cluster_change(c, &(struct cluster_change){.type = TOPO_FEATURE_LEVEL, .level = {level}});
}

static void run_upgrade(struct call *c)
{
    if (!cluster_is_on(c)) return;
    const struct slotmap *map = call_conn(c)->worker->map;
    if (bytes_is(c->argv[2], "status"))
        reply_levels(c->reply, map);
    else if (bytes_is(c->argv[2], "finish"))
        finish(c, map);
    else
        reply_error(c->reply, "ERR Try CLUSTER UPGRADE STATUS, or CLUSTER UPGRADE FINISH");
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "UPGRADE", .run_conn = run_upgrade, .arity = 3, .flags = CMD_ADMIN | CMD_STALE | CMD_NOSCRIPT, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "8.0.0",
     .complexity = "O(N), N the number of nodes", .tips = "nondeterministic_output", .preset = PRESET_ADMIN,
     .summary = "Shows the feature level of the cluster, or raises it once all nodes are upgraded.", .syntax = "<STATUS | FINISH>"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table cluster_upgrade_cmds = {.rows = rows, .count = COUNT_OF(rows)};
