/* A primary that is about to get its first slot key by key lacks the cluster's indexes and functions. So its CLUSTER SETSLOT
 * IMPORTING is two jobs: one fetches the commands that define them from the slot's owner, the other runs those on this
 * node, and then the SETSLOT. No request for the slot can come here before that. */
#include "node/migration/export.h"
#include "node/proxy/proxy_priv.h"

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

/* Leaves the fragment's reply unread. */
static bool is_list_of_commands(struct fragment *f)
{
    for (int64_t commands = fragment__next_count(f); commands > 0 && !f->job->malformed;
         commands--) {
        int64_t words = fragment__next_count(f);
        f->job->malformed |= words == 0;
        for (; words > 0; words--)
            (void)fragment__next_string(f);
    }
    f->merged = 0;
    return !f->job->malformed;
}

static void define_here(struct proxy_job *fetch, struct reply *r)
{
    (void)r; /* the second job answers */
    if (!is_list_of_commands(fetch->fragments)) return;
    struct proxy_job *j = job__new(fetch->client->conn, JOB_DEFINES, reply_last);
    for (int64_t count = fragment__next_count(fetch->fragments); count > 0; count--)
        add_for_this_node(j, fragment__next_value(fetch->fragments));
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
