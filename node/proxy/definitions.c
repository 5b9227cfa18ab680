/* A primary that is about to get its first slot key by key lacks the cluster's indexes and functions. So its CLUSTER SETSLOT
 * IMPORTING is two jobs: one fetches the commands that define them from the slot's owner, the other runs those on this
 * node, and then the SETSLOT. No request for the slot can come here before that. */
#include "node/dispatch/forward.h"
#include "node/migration/export.h"
#include "node/proxy/proxy_priv.h"
#include "shard/resp/value.h"

void definitions__run_list(struct call *c)
{
    struct export_definitions d = {.commands.tag = MEM_REPLY};
    export_list_definitions(&call_conn(c)->worker->shard, &d);
    reply_array(c->reply, d.count);
    if (d.count > 0) reply_raw(c->reply, buf_bytes(&d.commands));
    buf_free(&d.commands);
}

static void add_for_this_node(struct proxy_job *j, struct bytes command)
{
    struct fragment *f = job__add(j, NO_SLOT);
    f->node = j->map->nodes[j->client->worker->map_me].info.id;
    f->commands = 1;
    buf_add_bytes(&f->request, command);
}

static void reply_last(struct proxy_job *j, struct reply *r)
{
    reply_raw(r, buf_bytes(&j->fragments[j->count - 1].reply));
}

static void define_here(struct proxy_job *fetch, struct reply *r)
{
    struct proxy_job *j = job__new(fetch->client->conn, JOB_DEFINES, reply_last);
    struct bytes list = buf_bytes(&fetch->fragments[0].reply);
    int64_t count;
    (void)r; /* the second job answers */
    for (size_t at = merge__head(list, &count), len; count > 0; count--, at += len) {
        len = (size_t)resp_value_skip(list.data + at, list.len - at);
        add_for_this_node(j, bytes_view(list.data + at, len));
    }
    add_for_this_node(j, buf_bytes(&fetch->deferred));
    job__submit(j);
}

bool definitions__fetch_first(struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    uint16_t group = m->nodes[c->worker->map_me].group;
    uint64_t slot;
    if (rq->argc != 5 || !bytes_is(rq->argv[3], "importing") || (c->flags & CONN_MULTI) ||
        !num_parse_u64(rq->argv[2], &slot) || slot >= SLOT_COUNT ||
        (group != SLOTMAP_NONE && m->groups[group].slots_count > 0))
        return false;
    const struct slotmap_group *owner = slotmap_owner(m, (uint16_t)slot);
    if (owner == NULL || m->nodes[owner->primary].down) return false;
    if (!route__may_start(c, rq, false)) return true;
    struct proxy_job *j = job__new(c, 0, define_here);
    struct fragment setslot = {.request.tag = MEM_REPLY};
    fragment__add_command(&setslot, rq->argv, rq->argc);
    j->deferred = setslot.request;
    fragment__add_command(job__add(j, (uint16_t)slot), &BYTES_LIT("@DEFINITIONS"), 1);
    job__submit(j);
    return true;
}
