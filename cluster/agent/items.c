/* cluster/agent/items.c: names, validates and decodes the agent's catalog items, on the control
 * thread. Jobs reuse a fixed number of items as a ring, so old ones never need to be deleted. */
#include "cluster/agent/items.h"

#include <stdio.h>

#include "shard/base/limits.h"

struct agent_name agent_leave_name(struct topo_id node)
{
    struct agent_name name;
    (void)snprintf(name.text, sizeof name.text, AGENT_LEAVE_PREFIX "%s", topo_id_hex(node).text);
    return name;
}

struct agent_name agent_job_name(uint64_t number)
{
    struct agent_name name;
    (void)snprintf(name.text, sizeof name.text, "job/%02u", (unsigned)(number % AGENT_JOBS_KEPT));
    return name;
}

const struct topo_item *agent_item(const struct topology *t, const char *name)
{
    return topology_item_find(t, TOPO_CATALOG, TOPO_CATALOG_AGENT, bytes_of(name));
}

const char *agent_shape_fault(const struct agent_shape *s)
{
    if (s->primaries > TOPOLOGY_GROUPS_MAX ||
        (uint64_t)s->primaries * (s->replicas + UINT64_C(1)) > TOPOLOGY_NODES_MAX)
        return "That shape has more nodes than a cluster can have";
    if (s->replicas >= TOPOLOGY_MEMBERS_MAX) return "A primary can have up to 31 replicas";
    if (s->mode > TOPO_SYNC_FSYNC) return "The mode is async, sync or sync-fsync";
    if (s->min_in_sync < 1 || s->min_in_sync > s->replicas + 1)
        return "MIN-IN-SYNC counts the primary too: it is at least 1, and at most the number of "
               "replicas plus 1";
    if (s->min_in_sync > 1 && s->mode < TOPO_SYNC)
        return "MIN-IN-SYNC needs mode sync or sync-fsync: async waits for no replica";
    return NULL;
}

const char *agent_shape_conflict(const struct topology *t, const struct agent_shape *shape)
{
    for (uint32_t i = 0; i < topology_groups(t) && shape->mode == 0; i++)
        if (topology_group_at(t, i)->min_isr > shape->replicas + 1)
            return "A group needs more copies in sync than that shape has: give MODE and "
                   "MIN-IN-SYNC too";
    return agent_shape_fault(shape);
}

bool agent_shape_of(const struct topology *t, struct agent_shape *out)
{
    const struct topo_item *item = agent_item(t, AGENT_SHAPE_NAME);
    struct wire_pool pool;
    const char *why;
    wire_pool_init(&pool);
    bool found = item != NULL &&
                 wire_decode(&agent_shape_wire, item->value, &pool, out, &why) == RC_OK &&
                 agent_shape_fault(out) == NULL;
    wire_pool_free(&pool);
    if (!found)
        *out = (struct agent_shape){.min_in_sync = 1, .replace_after_s = AGENT_REPLACE_AFTER_S};
    return found;
}

static bool read_job(const struct topo_item *item, struct wire_pool *pool, struct agent_job *out)
{
    const char *why;
    if (item == NULL || wire_decode(&agent_job_wire, item->value, pool, out, &why) != RC_OK)
        return false;
    out->version = item->version;
    out->hlc = item->hlc;
    return true;
}

uint64_t agent_last_job(const struct topology *t)
{
    const struct topo_item *newest = NULL;
    for (uint64_t i = 0; i < AGENT_JOBS_KEPT; i++) {
        const struct topo_item *item = agent_item(t, agent_job_name(i).text);
        if (item != NULL && (newest == NULL || item->version > newest->version)) newest = item;
    }
    struct wire_pool pool;
    struct agent_job job;
    wire_pool_init(&pool);
    uint64_t number = read_job(newest, &pool, &job) ? job.number : 0;
    wire_pool_free(&pool);
    return number;
}

bool agent_job_of(const struct topology *t, uint64_t number, struct wire_pool *pool,
                  struct agent_job *out)
{
    return read_job(agent_item(t, agent_job_name(number).text), pool, out) && out->number == number;
}
