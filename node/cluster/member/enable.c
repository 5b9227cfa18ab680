/* node/cluster/member/enable.c: CLUSTER ENABLE turns a running node into a cluster of one that owns all
 * slots, so that others can join it. It runs on worker 0.
 *
 * The node first takes the slots in the Raft log that it keeps anyway, and raises the feature level
 * there, so that its clients keep their databases and transactions. Then, with all shards
 * paused, that log moves to the control thread and the modules of cluster mode are opened. Each
 * worker takes its first slot map at its next event-loop iteration, and routes by it from then
 * on. A marker file in the data directory makes later starts use cluster mode too. */
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>

#include "engines/search/settings.h"
#include "node/cluster/member/bus.h"
#include "node/cluster/member/cluster_priv.h"
#include "node/operator/config/rows.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/exec/engines.h"

#define MARK_NAME "CLUSTER"

struct enabling {
    struct everywhere *ask;
    struct ctl_call call;
    char error[800];
};
static struct enabling *under_way;

struct mark_path {
    char text[sizeof node.dir + sizeof MARK_NAME + 1];
};
static struct mark_path mark_path(void)
{
    struct mark_path path;
    (void)snprintf(path.text, sizeof path.text, "%s/" MARK_NAME, node.dir);
    return path;
}

/* Switches the settings to cluster mode. The node's existing clients know nothing of clusters,
 * so it proxies their requests unless cluster-mode was set explicitly. */
static void switch_settings(void)
{
    config.cluster_enabled = true;
    search_settings.in_cluster = true;
    conn_choose_cluster_ids();
    if (config__source_of("cluster-mode") == FROM_PRESET) cluster_opts.mode = CLUSTER_MODE_PROXY;
}

void cluster__follow_mark(struct io *io)
{
    int fd = io->ops->file_open(io, mark_path().text, O_RDONLY | O_CLOEXEC, 0);
    if (fd < 0) return;
    (void)io->ops->file_close(io, fd);
    if (config.cluster_enabled) return;
    log_notice("start",
               "cluster mode is on since CLUSTER ENABLE. To end that, remove the other nodes and "
               "then %s{path}",
               mark_path().text);
    switch_settings();
}

/* Creates the marker file durably. Returns 0 or -errno. */
static int write_mark(struct io *io)
{
    int fd = io->ops->file_open(io, mark_path().text, O_WRONLY | O_CREAT | O_CLOEXEC, FILE_MODE);
    if (fd < 0) return fd;
    (void)io->ops->file_close(io, fd);
    return rl_sync_dir(io, node.dir);
}

static void note_database(void *found, uint8_t engine, const struct engine_record *u)
{
    (void)engine;
    *(bool *)found |= u->db != 0;
}

/* Returns why cluster mode cannot be enabled, or NULL. All shards must be paused. */
static const char *obstacle(void)
{
    bool other_database = false;
    if (role_is_replica()) return "This node is a replica: send CLUSTER ENABLE to its primary";
    if (cluster_opts.port == 0 && (config.port != 0 ? config.port : config.tls_port) > 55535)
        return "The port is too high for a cluster bus 10,000 above it: restart the node with "
               "cluster-port";
    engines_restate(&node.workers[0]->shard, note_database, &other_database);
    return other_database ? "A cluster has indexes, dictionaries and retention rules only in "
                            "database 0, and another database has some: drop those first"
                          : NULL;
}

static void finish(const char *error)
{
    struct enabling *e = under_way;
    under_way = NULL;
    if (error != NULL && error != e->error) (void)snprintf(e->error, sizeof e->error, "%s", error);
    worker_answer(node.workers[0], e->ask);
}

/* Switches to cluster mode. Returns NULL or the error. All shards must be paused. */
static const char *enable(struct worker *w, char *why, size_t why_bytes)
{
    struct io *io = w->shard.io;
    uint32_t mode = cluster_opts.mode;
    if (obstacle() != NULL) return obstacle();
    int err = write_mark(io);
    if (err < 0) (void)snprintf(why, why_bytes, "%s: %s", mark_path().text, strerror(-err));
    if (err < 0) return why;
    switch_settings();
    if (!cluster__move_log_to_thread(w, why, why_bytes)) {
        cluster_opts.mode = mode;
        (void)io->ops->file_unlink(io, mark_path().text);
        return why;
    }
    modules_enter_cluster();
    log_notice("cluster", "cluster mode is on: this node owns all slots");
    return NULL;
}

static void pause_and_enable(struct worker *w)
{
    if (node.stopping || !barrier_begin(w)) {
        finish("the node stops");
        return;
    }
    const char *error = enable(w, under_way->error, sizeof under_way->error);
    barrier_end();
    for (uint32_t i = 0; i < node.shards; i++)
        reactor_wake(&node.workers[i]->shard.reactor);
    finish(error);
}

static void level_raised(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call;
    if (result->outcome == CTL_APPLIED)
        worker_later(node.workers[0], pause_and_enable);
    else
        finish(result->text);
}

static void raise_level(struct worker *w)
{
    struct ctl *solo = cluster_solo();
    const char *why = "the node stops";
    under_way->call.done = level_raised;
    if (solo != NULL && topology_level(ctl_topology(solo)) >= TOPOLOGY_LEVEL)
        worker_later(w, pause_and_enable);
    else if (solo != NULL && ctl_propose(solo, &under_way->call, TOPO_FEATURE_LEVEL,
                                         &(struct topo_feature_level){TOPOLOGY_LEVEL}, &why))
        ctl_run(solo);
    else
        finish(why);
}

static void slots_taken(struct ctl_call *call, const struct ctl_result *result)
{
    (void)call;
    if (result->outcome == CTL_APPLIED)
        worker_later(node.workers[0], raise_level);
    else
        finish(result->text);
}

/* Proposes that this node take all unowned slots. It may already own some, from an earlier
 * attempt or an earlier run in cluster mode. */
static void take_slots(struct worker *w, struct ctl *solo)
{
    const struct topology *t = ctl_topology(solo);
    struct topo_range *ranges = mem_alloc(MEM_CLUSTER, TOPOLOGY_RANGES_MAX * sizeof *ranges);
    struct topo_slot_assign take = {.ranges = ranges,
                                    .group = topology_group_of(t, ctl_me(solo))->id};
    const char *why;
    for (uint16_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (topology_owner(t, slot) != NULL) continue;
        if (take.ranges_count == 0 || ranges[take.ranges_count - 1].last + 1 != slot)
            ranges[take.ranges_count++].first = slot;
        ranges[take.ranges_count - 1].last = slot;
    }
    under_way->call.done = slots_taken;
    if (take.ranges_count == 0)
        raise_level(w);
    else if (ctl_propose(solo, &under_way->call, TOPO_SLOT_ASSIGN, &take, &why))
        ctl_run(solo);
    else
        finish(why);
    mem_free(MEM_CLUSTER, ranges, TOPOLOGY_RANGES_MAX * sizeof *ranges);
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct enabling *e = arg;
    if (config.cluster_enabled || under_way != NULL || cluster_solo() == NULL) {
        if (!config.cluster_enabled)
            (void)snprintf(e->error, sizeof e->error,
                           "Cluster mode is being enabled, or the node stops");
        worker_answer(w, ask);
        return;
    }
    e->ask = ask;
    under_way = e;
    take_slots(w, cluster_solo());
}

static void reply(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct enabling *e = arg;
    (void)parts, (void)count;
    if (e->error[0] != '\0')
        reply_errorf(c->reply, "ERR %s", e->error);
    else
        reply_ok(c->reply);
    mem_free(MEM_CLUSTER, e, sizeof *e);
}

static void run_enable(struct call *c)
{
    if (call_conn(c)->in_exec)
        reply_error(c->reply, "ERR CLUSTER ENABLE is not allowed in a transaction");
    else
        worker_ask(c, 0, begin, reply, mem_zalloc(MEM_CLUSTER, sizeof(struct enabling)));
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "ENABLE", .run_conn = run_enable, .arity = 2, .flags = CMD_ADMIN | CMD_NOSCRIPT, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "8.0.0",
     .complexity = "O(N), N the number of clients", .preset = PRESET_ADMIN, .syntax = "",
     .summary = "Turns a running node into a cluster of one that owns all slots."},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table cluster_enable_cmds = {.rows = rows, .count = COUNT_OF(rows)};
