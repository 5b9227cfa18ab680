/* node/cluster/sentinel/sentinel.c: lets clients that find their primary through Redis Sentinel use a
 * cluster in which one group has all slots. Every node acts as a sentinel, and answers on the
 * client's worker from its slot map. The last section runs on the control thread. */

#include <stdio.h>

#include "cluster/control/meta.h"
#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/operator/config/rows.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/pubsub/channels.h"
#include "shard/base/log.h"
#include "shard/rt/sock.h"

#define NO_SUCH_MASTER "ERR No such master with that name"
#define REPORT_MS 1000u

static char master_name[128];
/* was_asked is set once a client has sent SENTINEL to this node, and is_in_use once a client has
 * sent it to any node. */
static atomic_bool was_asked, is_in_use;

/* These are the Sentinel ports that the other members have announced. */
static struct {
    pthread_mutex_t lock;
    struct reported_port {
        struct topo_id node;
        uint16_t port;
    } at[TOPOLOGY_NODES_MAX];
    uint32_t count;
} ports = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Returns the node's entry, adding one if necessary. Call it under the lock. */
static struct reported_port *entry_of(struct topo_id id)
{
    uint32_t i = 0;
    while (i < ports.count && !topo_id_equal(ports.at[i].node, id))
        i++;
    if (i == ports.count) {
        if (ports.count == COUNT_OF(ports.at)) i = ports.count = 0;
        ports.at[ports.count++] = (struct reported_port){.node = id};
    }
    return &ports.at[i];
}

static uint16_t sentinel_port_of(struct topo_id id)
{
    (void)pthread_mutex_lock(&ports.lock);
    uint16_t port = entry_of(id)->port;
    (void)pthread_mutex_unlock(&ports.lock);
    return port;
}

/* Returns the group that owns all assigned slots, or NULL if there is no such group. */
static const struct slotmap_group *only_group(const struct slotmap *map)
{
    const struct slotmap_group *g = slotmap_owner(map, 0);
    return g != NULL && g->slots_count == map->slots_count ? g : NULL;
}

struct address {
    char host[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
    uint16_t port;
};

static struct address address_of(const struct topo_node_info *info, struct cluster_client client)
{
    struct address a = {.port = cluster_port_for(client, info)};
    struct bytes host = client.endpoint == CLUSTER_BY_HOSTNAME && info->hostname.len > 0
                            ? info->hostname
                            : info->ip;
    /* A node that has never met another does not know its own address. */
    if (host.len == 0)
        host =
            bytes_of(config.bind_count > 0 && strchr(config.bind[0], '*') == NULL ? config.bind[0]
                                                                                  : "127.0.0.1");
    (void)snprintf(a.host, sizeof a.host, "%.*s", (int)host.len, (const char *)host.data);
    return a;
}

/* ---- The SENTINEL command. */

struct query {
    struct reply *reply;
    struct cluster_view view;
    struct cluster_client client;
    const struct slotmap_group *group;
    bool is_sentinel_port;
};

static void field(const struct query *q, const char *name, const char *value)
{
    reply_bulk_text(q->reply, name);
    reply_bulk_text(q->reply, value);
}

static void number(const struct query *q, const char *name, int64_t value)
{
    reply_bulk_text(q->reply, name);
    reply_bulk_i64(q->reply, value);
}

static bool is_down(const struct query *q, uint16_t at)
{
    return q->view.map->unconfirmed || q->view.map->nodes[at].down;
}

/* Begins the reply map for a node, with the five fields that all roles have. */
static void reply_instance(const struct query *q, uint16_t at, const char *role,
                           int64_t more_fields)
{
    const struct topo_node_info *info = &q->view.map->nodes[at].info;
    struct address a = address_of(info, q->client);
    bool is_master = strcmp(role, "master") == 0;
    if (q->is_sentinel_port && strcmp(role, "sentinel") == 0) a.port = sentinel_port_of(info->id);
    bool is_suspect = is_down(q, at) || q->view.peers[at].suspected;
    char text[sizeof a.host + 8];
    (void)snprintf(text, sizeof text, "%s:%u", a.host, a.port);
    reply_map(q->reply, 5 + more_fields);
    field(q, "name", is_master ? master_name : text);
    field(q, "ip", a.host);
    number(q, "port", a.port);
    field(q, "runid", topo_id_hex(info->id).text);
    (void)snprintf(text, sizeof text, "%s%s%s", is_suspect ? "s_down," : "",
                   is_master && is_down(q, at) ? "o_down," : "", role);
    field(q, "flags", text);
}

static void reply_master(const struct query *q)
{
    uint32_t voters = q->view.control.raft_members;
    reply_instance(q, q->group->primary, "master", 6);
    field(q, "role-reported", "master");
    number(q, "config-epoch", (int64_t)q->group->epoch);
    number(q, "num-slaves", q->group->members_count - 1);
    number(q, "num-other-sentinels", q->view.map->nodes_count - 1);
    number(q, "quorum", voters / 2 + 1);
    number(q, "down-after-milliseconds", cluster_opts.node_timeout_ms);
}

static void reply_masters(const struct query *q)
{
    reply_array(q->reply, 1);
    reply_master(q);
}

static void reply_address(const struct query *q)
{
    struct address a = address_of(&q->view.map->nodes[q->group->primary].info, q->client);
    /* The map dates from before a restart and may be out of date. */
    if (q->view.map->unconfirmed) {
        reply_null_array(q->reply);
        return;
    }
    reply_array(q->reply, 2);
    reply_bulk_text(q->reply, a.host);
    reply_bulk_i64(q->reply, a.port);
}

static void reply_replicas(const struct query *q)
{
    const struct slotmap *map = q->view.map;
    struct address primary = address_of(&map->nodes[q->group->primary].info, q->client);
    reply_array(q->reply, q->group->members_count - 1);
    for (uint32_t i = 1; i < q->group->members_count; i++) {
        uint16_t at = map->members[q->group->first_member + i];
        reply_instance(q, at, "slave", 6);
        field(q, "role-reported", "slave");
        field(q, "master-link-status",
              q->view.peers[at].offset > 0 && !is_down(q, at) ? "ok" : "err");
        field(q, "master-host", primary.host);
        number(q, "master-port", primary.port);
        number(q, "slave-priority", map->nodes[at].info.flags & TOPO_NODE_NOFAILOVER ? 0 : 100);
        number(q, "slave-repl-offset", (int64_t)q->view.peers[at].offset);
    }
}

static void reply_sentinels(const struct query *q)
{
    struct reply_later later = reply_later(q->reply, '*');
    int64_t count = 0;
    for (uint32_t at = 0; at < q->view.map->nodes_count; at++) {
        if (at == q->view.me ||
            (q->is_sentinel_port && sentinel_port_of(q->view.map->nodes[at].info.id) == 0))
            continue;
        reply_instance(q, (uint16_t)at, "sentinel", 0);
        count++;
    }
    reply_later_done(q->reply, later, count);
}

static void reply_quorum(const struct query *q)
{
    if (topo_id_is_none(q->view.control.raft_leader))
        reply_error(q->reply, "NOQUORUM " CTL_NO_QUORUM);
    else
        reply_status(q->reply, "OK Quorum and failover authorization can be reached");
}

static void answer(struct call *c, void (*say)(const struct query *q))
{
    if (!cluster_is_on(c)) return;
    struct conn *conn = call_conn(c);
    struct query q = {.reply = c->reply,
                      .is_sentinel_port = conn->flags & CONN_SENTINEL_PORT,
                      .client = cluster_client_of(conn),
                      .group = only_group(conn->worker->map)};
    bool is_named = c->argc == 2 || bytes_equal(c->argv[2], bytes_of(master_name));
    if (q.group == NULL) {
        reply_error(c->reply, "ERR SENTINEL needs a cluster in which one group has the slots. With "
                              "several, use a cluster client, or any node with cluster-mode proxy");
    } else if (!is_named && say == reply_address) {
        reply_null_array(c->reply);
    } else if (!is_named) {
        reply_error(c->reply, NO_SUCH_MASTER);
    } else {
        was_asked = is_in_use = true;
        conn->flags |= CONN_ASKS_SENTINEL;
        q.view = cluster_view_open(conn->worker, q.client.tls);
        say(&q);
        cluster_view_close(&q.view);
    }
}

#define RUN(name)                                                                                  \
    static void run_##name(struct call *c)                                                         \
    {                                                                                              \
        answer(c, reply_##name);                                                                   \
    }
RUN(address)
RUN(master)
RUN(masters)
RUN(replicas)
RUN(sentinels)
RUN(quorum)

static void run_myid(struct call *c)
{
    const struct worker *w = call_conn(c)->worker;
    if (cluster_is_on(c))
        reply_bulk_text(c->reply, topo_id_hex(w->map->nodes[w->map_me].info.id).text);
}

// clang-format off
#define ROW .flags = CMD_LOADING | CMD_STALE | CMD_NOSCRIPT, .acl = ACL_CONNECTION, .group = "cluster", .since = "2.8.4", .preset = PRESET_ADMIN, .complexity = "O(N), N the nodes"
#define ASKS ROW, .tips = "nondeterministic_output"
static const struct cmd_spec subs[] = {
    {.name = "CKQUORUM", .run_conn = run_quorum, .arity = 3, ASKS, .summary = "Tells whether a failover is possible.", .syntax = "master-name"},
    {.name = "GET-MASTER-ADDR-BY-NAME", .run_conn = run_address, .arity = 3, ASKS, .summary = "Returns the address of the primary.", .syntax = "master-name"},
    {.name = "GET-PRIMARY-ADDR-BY-NAME", .run_conn = run_address, .arity = 3, ASKS, .summary = "Valkey's name of SENTINEL GET-MASTER-ADDR-BY-NAME.", .syntax = "primary-name"},
    {.name = "HELP", .run_conn = spec_run_help, .arity = 2, ROW, .summary = "Returns helpful text about the subcommands.", .syntax = ""},
    {.name = "MASTER", .run_conn = run_master, .arity = 3, ASKS, .summary = "Describes the primary.", .syntax = "master-name"},
    {.name = "MASTERS", .run_conn = run_masters, .arity = 2, ASKS, .summary = "Describes the primary, in a list.", .syntax = ""},
    {.name = "MYID", .run_conn = run_myid, .arity = 2, ROW, .summary = "Returns the id of this node.", .syntax = ""},
    {.name = "PRIMARIES", .run_conn = run_masters, .arity = 2, ASKS, .summary = "Valkey's name of SENTINEL MASTERS.", .syntax = ""},
    {.name = "REPLICAS", .run_conn = run_replicas, .arity = 3, ASKS, .summary = "Describes the replicas.", .syntax = "master-name"},
    {.name = "SENTINELS", .run_conn = run_sentinels, .arity = 3, ASKS, .summary = "Describes the other nodes, which answer these commands too.", .syntax = "master-name"},
    {.name = "SLAVES", .run_conn = run_replicas, .arity = 3, ASKS, .summary = "The old name of SENTINEL REPLICAS.", .syntax = "master-name"},
};
static const struct cmd_spec commands[] = {
    {.name = "SENTINEL", .arity = -2, .group = "cluster", .since = "2.8.4", .complexity = "Depends on subcommand.", .preset = PRESET_ADMIN,
     .summary = "A container for the queries of Sentinel clients, in a cluster of one group.", .syntax = "", .subs = subs, .subs_count = COUNT_OF(subs)},
};
static const struct directive rows[] = {
    TEXT("cluster-sentinel-name", master_name, "mymaster", LIVE, .shared = true),
    U32("cluster-sentinel-port", config.sentinel_port, "0", 0, 65535, START),
};
// clang-format on

const struct cmd_table sentinel_cmds = {.rows = commands, .count = COUNT_OF(commands)};
CONFIG_SUBJECT(sentinel);

/* ---- The sentinel port (cluster-sentinel-port). */

static void conn_opened(struct conn *c)
{
    if (config.sentinel_port != 0 && !(c->flags & CONN_UNIX) && c->stream.fd >= 0 &&
        sock_local_port(c->stream.fd) == config.sentinel_port)
        c->flags |= CONN_SENTINEL_PORT;
}

static const char *sentinel_mode_for(const struct conn *c)
{
    if (c != NULL && (c->flags & CONN_SENTINEL_PORT)) return "sentinel";
    return config.cluster_enabled && !one_address.is_standalone(c) ? "cluster" : "standalone";
}

static bool sentinel_admits(struct conn *c, const struct request *rq)
{
    if (!(rq->spec->flags & (CMD_WRITE | CMD_READONLY)) && spec_key_specs(rq->spec) == 0)
        return true;
    dispatch_refuse(c, rq,
                    "ERR This port is a Sentinel and has no data. SENTINEL GET-MASTER-ADDR-BY-NAME "
                    "names the primary");
    return false;
}

static void sentinel_reply_role(struct reply *reply)
{
    reply_array(reply, 2);
    reply_bulk_text(reply, "sentinel");
    reply_array(reply, 1);
    reply_bulk_text(reply, master_name);
}

static void sentinel_info(const struct conn *c, struct info_writer *w)
{
    const struct slotmap *m = c->worker->map;
    const struct slotmap_group *g = m != NULL ? only_group(m) : NULL;
    info_section(w, "Sentinel");
    info_u64(w, "sentinel_masters", g != NULL);
    info_u64(w, "sentinel_tilt", 0);
    if (g == NULL) return;
    struct address a = address_of(&m->nodes[g->primary].info, cluster_client_of(c));
    info_fmt(w, "master0", "name=%s,status=%s,address=%s:%u,slaves=%u,sentinels=%u", master_name,
             m->nodes[g->primary].down ? "odown" : "ok", a.host, a.port, g->members_count - 1u,
             m->nodes_count);
}

static bool init(void)
{
    if (config.sentinel_port == 0 || config.cluster_enabled) return true;
    log_warning("start", "cluster-sentinel-port needs cluster-enabled yes");
    return false;
}

/* ---- Reacting to a failover. */

struct sentinel {
    uint64_t map_version;
    struct topo_id primary; /* The zero ID if no single group has all slots. */
    struct address
        address[2]; /* The primary's address for plain clients, and for those with TLS. */
};

static void note_switch_channel(void *found, struct bytes name)
{
    *(bool *)found |= bytes_equal(name, BYTES_LIT("+switch-master"));
}

/* Returns true if the client may stay connected after a demotion, because it did not choose this
 * node for being the primary. */
static bool may_stay(const struct conn *c)
{
    const uint32_t others = CONN_PEER | CONN_ADMIN_PORT | CONN_SENTINEL_PORT | CONN_ASKS_SENTINEL;
    bool stays = (c->flags & others) || c->session.user == ACL_NODE || c->session.wants_node ||
                 one_address.is_asked_for(c);
    channel_each_of(c, CHANNEL_PLAIN, note_switch_channel, &stays);
    return stays;
}

/* Disconnects a client of a demoted primary, as Sentinel does. The client then asks for the primary
 * again. */
static void disconnect(struct conn *c, void *unused)
{
    (void)unused;
    if (!may_stay(c)) conn_close_after_reply(c);
}

static void announce(struct worker *w, bool tls, const struct address *from,
                     const struct address *to)
{
    struct buf text = {.tag = MEM_CLUSTER};
    buf_addf(&text, "%s %s %u %s %u", master_name, from->host, from->port, to->host, to->port);
    channel_publish_by_transport(w, tls, BYTES_LIT("+switch-master"), buf_bytes(&text));
    buf_free(&text);
}

static void go_on(struct worker *w)
{
    struct sentinel *s = module_state(w, sentinel), before;
    if (likely(s->map_version == w->map_version) || w->map == NULL) return;
    const struct slotmap_group *g = only_group(w->map);
    before = *s;
    *s = (struct sentinel){.map_version = w->map_version};
    if (g == NULL) return;
    const struct topo_node_info *primary = &w->map->nodes[g->primary].info;
    enum cluster_endpoint endpoint = (enum cluster_endpoint)cluster_opts.endpoint;
    s->primary = primary->id;
    for (int tls = 0; tls < 2; tls++)
        s->address[tls] = address_of(primary, (struct cluster_client){endpoint, tls});
    if (topo_id_is_none(before.primary) || topo_id_equal(before.primary, s->primary)) return;
    for (int tls = 0; tls < 2 && w->index == 0; tls++)
        announce(w, tls, &before.address[tls], &s->address[tls]);
    if (is_in_use && topo_id_equal(before.primary, w->map->nodes[w->map_me].info.id))
        worker_each_conn(w, disconnect, NULL);
}

const struct worker_module sentinel_module = {.state_bytes = sizeof(struct sentinel),
                                              .cluster_only = true,
                                              .init = init,
                                              .conn_opened = conn_opened,
                                              .go_on = go_on};

/* ---- On the control thread. A client may query one node and use another, so this node tells
 * the group's members that Sentinel clients exist, and which Sentinel port it has. */

static void tick(struct loop *l)
{
    static uint64_t report_at_ms;
    const struct topology *t = ctl_topology(loop_ctl(l));
    if ((!was_asked && config.sentinel_port == 0) || loop_now_ms(l) < report_at_ms) return;
    const struct topo_group *g = topology_owner(t, 0);
    uint16_t port = (uint16_t)config.sentinel_port;
    struct bytes body = bytes_view(&port, port != 0 ? sizeof port : 0);
    report_at_ms = loop_now_ms(l) + REPORT_MS;
    for (uint32_t i = 0; g != NULL && i < g->members_count; i++)
        if (loop_link(l, g->members[i].node))
            (void)bus_send(loop_bus(l), g->members[i].node, BUS_META, META_SENTINEL, body);
}

static bool on_message(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body)
{
    uint16_t port = 0;
    (void)l;
    if (channel != BUS_META || type != META_SENTINEL) return false;
    is_in_use = true;
    if (body.len == sizeof port) memcpy(&port, body.data, sizeof port);
    (void)pthread_mutex_lock(&ports.lock);
    entry_of(from->id)->port = port;
    (void)pthread_mutex_unlock(&ports.lock);
    return true;
}

const struct loop_module sentinel_loop_module = {.tick = tick, .on_message = on_message};

const struct sentinel_port_hooks sentinel_port = {.mode_for = sentinel_mode_for,
                                                  .admits = sentinel_admits,
                                                  .reply_role = sentinel_reply_role,
                                                  .info = sentinel_info};
