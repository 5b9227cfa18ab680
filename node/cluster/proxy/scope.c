/* node/cluster/proxy/scope.c: decides where the commands of an admin-port connection run. It runs on the
 * worker of that connection.
 *
 * Such a connection always has its keys forwarded, because a browser cannot follow MOVED. The admin
 * port may send "@SCOPE cluster", after which SCAN, DBSIZE and similar commands cover all
 * primaries, or "@SCOPE node-id", after which commands about a node run on that member. This node
 * checks the user's rights first, and the member checks them again. */
#include <stdio.h>

#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/core/commands.h"

/* The commands about a node that @SCOPE can send to another member. They neither use keys nor
 * change the state of a connection. A command's name covers all its subcommands. */
static const char about_a_node[] =
    " ping info role dbsize slowlog latency hotkeys pubsub config acl|log client|list client|kill"
    " memory|stats query|stats cdc.slot cdc.read cluster|info cluster|nodes cluster|transactions"
    " cluster|getslotmigrations cluster|tagrules|list ";

void scope__run(struct call *call)
{
    struct conn *c = call_conn(call);
    struct topo_id id = {0};
    bool whole = bytes_is(call->argv[1], "cluster");
    if (!whole && (workspace_is_bound(c) || acl_workspace(c->session.user).len > 0)) {
        reply_error(call->reply, "NOPERM a user with a workspace cannot choose a node");
    } else if (!whole && (!topo_id_parse(call->argv[1], &id) ||
                          slotmap_node_find(c->worker->map, id) == SLOTMAP_NONE)) {
        reply_error(call->reply,
                    "ERR \"scope\" must be \"cluster\" or the id of a member: see CLUSTER NODES");
    } else {
        proxy__client(c)->covers_cluster = whole;
        proxy__of(c)->chosen_node = id;
        reply_ok(call->reply);
    }
}

bool scope__forwards(const struct conn *c, const struct request *rq)
{
    return (c->flags & CONN_ADMIN_PORT) && (!route__covers_all_keys(rq->spec) ||
                                            (proxy__of(c) != NULL && proxy__of(c)->covers_cluster));
}

static bool is_about_a_node(const struct request *rq)
{
    const char *name = commands_full_name(rq->spec);
    char whole[80], top[80], listing[80];
    bool lists = rq->argc == 3 && bytes_is(rq->argv[2], "list");
    (void)snprintf(whole, sizeof whole, " %s ", name);
    (void)snprintf(top, sizeof top, " %.*s ", (int)strcspn(name, "|"), name);
    (void)snprintf(listing, sizeof listing, " %s|list ", name);
    return strstr(about_a_node, whole) != NULL || strstr(about_a_node, top) != NULL ||
           (lists && strstr(about_a_node, listing) != NULL);
}

enum proxy_verdict scope__to_node(struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    struct topo_id id = proxy__of(c)->chosen_node;
    if (!is_about_a_node(rq))
        return route__refuse(c, rq,
                             "ERR With a node as its scope, a request takes only commands about "
                             "that node, such as INFO, SLOWLOG and CONFIG");
    if (topo_id_equal(id, w->map->nodes[w->map_me].info.id)) return PROXY_LOCAL;
    return route__to_node(c, rq, id);
}
