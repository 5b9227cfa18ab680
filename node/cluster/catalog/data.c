/* node/cluster/catalog/data.c: applies the indexes, libraries, workspaces and retention rules of the
 * Raft log on a primary. Runs on worker 0.
 *
 * These definitions belong to the data: the WAL orders them among the writes, and replicas,
 * backups and dumps get them from there. So the primary runs the ordinary commands, on a
 * connection to itself.
 *
 * It lists its own definitions when it becomes primary and after any failure. Otherwise it
 * compares the Raft log's list with the one that it applied last. */
#include <stdio.h>
#include <unistd.h>

#include "engines/search/records.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/data/replication/group/client.h"
#include "node/data/replication/group/flow.h"
#include "node/data/replication/group/link.h"
#include "shard/base/log.h"
#include "shard/resp/value.h"
#include "shard/rt/sock.h"

/* After this many failed rounds the node reports a failure and retries once a second. */
#define ROUNDS_AT_ONCE 3u
#define RETRY_MS 900u
#define LAG_MS_MAX 5000u /* A new primary postpones function calls for at most this long. */

enum role { ROLE_WAITS, ROLE_IS_LOADING, ROLE_FOLLOWS, ROLE_APPLIES };

static struct {
    enum role role;
    struct topo_cluster_id cluster;
    struct defs *have; /* The node's current definitions; NULL if they must be listed again. */
    enum { MERGE_DONE, MERGE_DUE, MERGE_RUNS } merge;
    uint64_t reached; /* The generation that has been applied. */
    uint64_t kept;    /* See struct progress. */
    uint32_t rounds;  /* Consecutive rounds that did not reach their target. */
    uint64_t retry_at_ms, role_ms;
    char error[200];
    /* The remaining fields describe the round of commands in flight. */
    struct flow_link *link;
    struct defs *target;
    uint32_t replies_due;
    uint32_t sent, total; /* The commands are sent in parts. */
    bool is_exact;        /* The node will match `target` once the commands have run. */
} data;
static atomic_bool takes_commands;
/* This primary has applied the definitions since it began to serve, or has given up waiting. */
static atomic_bool is_current;

static enum role role_of(const struct worker *w)
{
    if (w->map == NULL || w->map->unconfirmed || w->map_me == SLOTMAP_NONE) return ROLE_WAITS;
    uint16_t group = w->map->nodes[w->map_me].group;
    if (group != SLOTMAP_NONE && w->map->groups[group].primary != w->map_me) return ROLE_FOLLOWS;
    if (node_loading()) return ROLE_IS_LOADING;
    return group == SLOTMAP_NONE || flow_may_write(w) ? ROLE_APPLIES : ROLE_WAITS;
}

bool data__is_due(const struct worker *w)
{
    return role_of(w) != data.role && catalog__wanted != NULL &&
           catalog__wanted->level >= CATALOG_LEVEL && !node.stopping;
}

bool data__takes_commands(void)
{
    return takes_commands;
}

bool catalog_lags(const struct worker *w)
{
    if (is_current || w->map->level < CATALOG_LEVEL || node.stopping) return false;
    /* A group's only member serves at once, although its role waits until worker 0 has started
     * replication. */
    bool is_starting = flow_alone[w->index] && !node_loading() && !flow_may_write(w);
    return is_starting || role_of(w) == ROLE_APPLIES;
}

static void forget(void)
{
    defs_release(data.have);
    data.have = NULL;
}

/* ---- Running one batch ("round") of commands on the node's connection to itself. */

static void on_link(void *unused)
{
    (void)unused;
    catalog__wake();
}

struct flow_link *data__connect_to_self(struct worker *w, bool is_local, void (*notify)(void *))
{
    int ends[2];
    if (sock_pair(ends) < 0) return NULL;
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    struct conn *c = conn__open(w, ends[0], CONN_UNIX);
    if (c == NULL) {
        (void)close(ends[1]);
        return NULL;
    }
    c->session.user = ACL_NODE;
    c->session.authenticated = true;
    if (is_local) c->flags |= CONN_LOCAL;
    /* With this durability, a reply means that the replicas have the change too. */
    if (is_local) flow__client(c)->durability = TOPO_SYNC;
    struct flow_link *link = flow_link_open(&w->shard.reactor, &(struct bus_bulk){.fd = ends[1]});
    if (link != NULL) link->notify = notify;
    return link;
}

static void note_error(struct bytes text)
{
    data.is_exact = false;
    (void)snprintf(data.error, sizeof data.error, "%.*s", (int)text.len, (const char *)text.data);
}

static void arrive(const struct defs *target)
{
    if (data.rounds >= ROUNDS_AT_ONCE)
        log_notice("catalog", "the definitions of the cluster are applied again");
    struct defs *held = defs_hold(target);
    forget();
    data.have = held;
    data.reached = target->generation;
    is_current = true;
    data.rounds = 0;
}

static void end_round(void)
{
    if (data.link != NULL) data.link->notify = NULL;
    flow_link_close(data.link);
    data.link = NULL;
    if (data.is_exact && takes_commands) {
        arrive(data.target);
    } else {
        forget();
        data.rounds += takes_commands;
        if (data.rounds == ROUNDS_AT_ONCE)
            log_warning("catalog",
                        "the definitions of the cluster cannot be applied, so this node is not "
                        "ready: %s{error}",
                        data.error);
        data.retry_at_ms = data.rounds >= ROUNDS_AT_ONCE ? catalog__now_ms() + RETRY_MS : 0;
    }
    takes_commands = false;
    defs_release(data.target);
    data.target = NULL;
}

static void send_part(const struct commands *commands)
{
    data.replies_due = commands->count;
    data.sent = commands->first + commands->count;
    buf_add_bytes(&data.link->out, buf_bytes(&commands->wire));
}

static void send_next_part(void)
{
    struct commands commands = {.wire.tag = MEM_CLUSTER, .first = data.sent};
    commands__between(data.have, data.target, &commands);
    send_part(&commands);
    buf_free(&commands.wire);
}

static void take_error(struct bytes text)
{
    if (bytes_equal(text, BYTES_LIT(ERR_DOCUMENTS_KEPT))) {
        data.kept = data.target->generation;
        log_warning(
            "catalog",
            "an index was dropped with DD, but there was no memory to delete all its documents");
    } else if (data.is_exact) {
        note_error(text);
    }
}

static void read_replies(void)
{
    struct buf *in = &data.link->in;
    size_t at = 0;
    for (int64_t len; at < in->len && (len = resp_value_skip(in->data + at, in->len - at)) > 0;
         at += (size_t)len) {
        if (in->data[at] == '-') take_error(bytes_view(in->data + at + 1, (size_t)len - 3));
        data.replies_due--;
    }
    if (at > 0) buf_consume(in, at);
    if (data.replies_due == 0 && data.sent < data.total && takes_commands) send_next_part();
    if (data.replies_due > 0 && data.link->broken != NULL)
        note_error(BYTES_LIT("its connection was closed"));
    if (data.replies_due == 0 || data.link->broken != NULL)
        end_round();
    else
        flow_link_flush(data.link);
}

static void begin_round(struct worker *w)
{
    struct commands commands = {.wire.tag = MEM_CLUSTER};
    /* Applying definitions can delete keys. So the list must be confirmed by a majority, belong to
     * this cluster, and already have this node's own definitions merged in. */
    assert(data.role == ROLE_APPLIES && data.merge == MERGE_DONE && data.link == NULL);
    assert(catalog__wanted->confirmed &&
           topo_cluster_equal(data.cluster, catalog__wanted->cluster));
    commands__between(data.have, catalog__wanted, &commands);
    if (commands.count == 0) {
        arrive(catalog__wanted);
        return;
    }
    data.target = defs_hold(catalog__wanted);
    data.total = commands.total;
    data.is_exact = true;
    takes_commands = true;
    if (commands.incomplete) note_error(BYTES_LIT("an index differs, and is built again"));
    data.link = data__connect_to_self(w, true, on_link);
    if (data.link != NULL) {
        send_part(&commands);
        flow_link_flush(data.link);
    } else {
        note_error(
            BYTES_LIT("it cannot open a connection to itself: check the limit on open files"));
        end_round();
        catalog__wake();
    }
    buf_free(&commands.wire);
}

/* ---- merging this node's definitions into the Raft log */

static void plan_merge(struct plan *p)
{
    if (data.have == NULL || !topo_cluster_equal(data.cluster, p->base->cluster))
        reply_error(p->reply, "ERR this node's role has changed meanwhile");
    else
        merge__data(p, data.have, !memory__has_merged(MERGED_DATA));
}

static void merge_done(bool ok)
{
    if (data.merge != MERGE_RUNS) return;
    data.merge = ok ? MERGE_DONE : MERGE_DUE;
    data.retry_at_ms = ok ? 0 : catalog__now_ms() + RETRY_MS;
    if (ok) memory__set_merged(MERGED_DATA);
    catalog__wake();
}

static const struct change_kind merge = {.plan = plan_merge, .is_data = true};

/* Lists this node's definitions and merges them. An empty merge, the usual case, is not queued: the
 * change ahead of it may be waiting for this node, which applies nothing until it has merged. */
static void list_own(struct worker *w)
{
    data.have = defs_new();
    listing__add(&w->shard, data.have);
    defs_seal(data.have);
    data.merge = data.have->count == 0 || change__is_empty(&merge) ? MERGE_DONE : MERGE_DUE;
    if (data.merge == MERGE_DONE) memory__set_merged(MERGED_DATA);
}

/* ---- The entry point that hooks.c calls. */

static void take_role(const struct worker *w)
{
    enum role role = role_of(w);
    bool same_cluster = topo_cluster_equal(data.cluster, catalog__wanted->cluster);
    if (role == data.role && same_cluster) return;
    if (!same_cluster) data.reached = data.kept = 0;
    data.role = role;
    data.role_ms = catalog__now_ms();
    is_current = false;
    data.cluster = catalog__wanted->cluster;
    data.merge = MERGE_DONE;
    data.rounds = 0;
    data.retry_at_ms = 0;
    takes_commands = false;
    forget();
}

void data__go_on(struct worker *w)
{
    take_role(w);
    if (data.link != NULL) read_replies();
    if (data.role == ROLE_APPLIES &&
        (data.rounds >= ROUNDS_AT_ONCE || catalog__now_ms() - data.role_ms >= LAG_MS_MAX))
        is_current = true;
    if (!catalog__wanted->confirmed || !topo_cluster_equal(w->map->cluster_id, data.cluster))
        return;
    if (!memory__has_merged(MERGED_USERS)) return;
    if (data.role == ROLE_FOLLOWS)
        memory__set_merged(MERGED_DATA); /* The primary merges on behalf of the whole group. */
    if (data.role != ROLE_APPLIES || data.link != NULL || catalog__now_ms() < data.retry_at_ms)
        return;
    if (data.have == NULL) list_own(w);
    if (data.merge == MERGE_DUE && change__begin_own(&merge, merge_done)) data.merge = MERGE_RUNS;
    if (data.merge == MERGE_DONE && data.have != catalog__wanted) begin_round(w);
}

const char *data__progress(struct progress *progress)
{
    bool fails = data.rounds >= ROUNDS_AT_ONCE;
    progress->kept = data.kept;
    progress->data_follows = data.role == ROLE_FOLLOWS;
    progress->data_waits = data.role == ROLE_WAITS || data.merge != MERGE_DONE;
    progress->data_failed = fails || data.role == ROLE_IS_LOADING;
    /* A replica, or a node that is loading or failing, reports the newest generation so that no
     * client waits for it. */
    progress->data = progress->data_failed || data.role == ROLE_FOLLOWS
                         ? catalog__wanted->generation
                         : data.reached;
    return fails ? data.error : NULL;
}

void data__close(void)
{
    takes_commands = false;
    if (data.link != NULL) end_round();
    forget();
}
