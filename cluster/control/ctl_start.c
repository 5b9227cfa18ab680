/* cluster/control/ctl_start.c: opens the Raft log, on the ctl's thread: standalone, as the only
 * voter, or as one of several members. At its first start a standalone node makes itself a
 * cluster of one before it serves anything. An only voter does the same and then hands the log
 * to Raft.
 *
 * A node changes clusters by replacing its member file and then doing what a start would do with
 * that file. A crash at any step therefore leaves it in either the old cluster or the new one. */
#include "cluster/control/ctl_priv.h"

#include <stdio.h>

#include "cluster/control/ctl_halt.h"
#include "shard/base/log.h"
#include "shard/base/rng.h"
#include "shard/rt/io.h"

/* ---- creating a cluster of one */

struct waiting {
    struct ctl_call call;
    enum ctl_outcome outcome;
    char text[CTL_TEXT_BYTES];
    bool is_done;
};

static void waited(struct ctl_call *call, const struct ctl_result *result)
{
    struct waiting *w = container_of(call, struct waiting, call);
    w->outcome = result->outcome;
    (void)snprintf(w->text, sizeof w->text, "%s", result->text);
    w->is_done = true;
}

static enum rc propose_now(struct ctl *c, uint32_t type, const void *body, char *why,
                           size_t why_bytes)
{
    struct waiting w = {.call.done = waited};
    const char *refused = NULL;
    if (!ctl_propose(c, &w.call, type, body, &refused)) {
        (void)snprintf(why, why_bytes, "%s: %s", c->opts.dir, refused);
        return RC_IO;
    }
    ctl_run(c);
    while (!w.is_done)
        (void)io_turn(c->opts.io, -1);
    if (w.outcome == CTL_APPLIED) return RC_OK;
    (void)snprintf(why, why_bytes, "%s: %s: %s", c->opts.dir, topology_entry_name(type), w.text);
    return w.outcome == CTL_UNKNOWN ? RC_IO : RC_INVALID;
}

static enum rc forget_others(struct ctl *c, char *why, size_t why_bytes)
{
    enum rc rc = RC_OK;
    for (uint32_t i = 0; rc == RC_OK && i < topology_nodes(c->t);) {
        struct topo_node_forget other = {.node = topology_node_at(c->t, i)->info.id};
        if (topo_id_equal(other.node, c->me))
            i++;
        else
            rc = propose_now(c, TOPO_NODE_FORGET, &other, why, why_bytes);
    }
    return rc;
}

static enum rc settle_node(struct ctl *c, char *why, size_t why_bytes)
{
    static const struct topo_cluster_id none;
    struct topo_cluster_id id = topology_cluster_id(c->t);
    enum rc rc = RC_OK;
    if (memcmp(&id, &none, sizeof id) == 0) {
        struct topo_cluster_init init = {.cluster_id = c->opts.new_cluster,
                                         .level = TOPOLOGY_LEVEL};
        rc = propose_now(c, TOPO_CLUSTER_INIT, &init, why, why_bytes);
    }
    const struct topo_node *node = topology_node_find(c->t, c->me);
    if (rc == RC_OK && node == NULL) {
        struct topo_node_join join = {.node = ctl__info(c, 1)};
        return propose_now(c, TOPO_NODE_JOIN, &join, why, why_bytes);
    }
    /* A node that owns slots but has no WAL has lost its data. Registering a new incarnation makes
     * the group wait for an operator's consent before it serves, as in a larger cluster. */
    const struct topo_group *group = topology_group_of(c->t, c->me);
    if (rc == RC_OK && c->opts.lacks_wal && group != NULL && group->slots_count > 0) {
        struct topo_node_join join = {.node = ctl__info(c, node->info.incarnation + 1)};
        c->opts.lacks_wal = false;
        return propose_now(c, TOPO_NODE_JOIN, &join, why, why_bytes);
    }
    c->opts.lacks_wal = false;
    if (rc != RC_OK || ctl__says(c, &node->info)) return rc;
    /* A node that is alone keeps its incarnation, since no peer could confuse one run with
     * another (cluster/DESIGN.md). */
    struct topo_node_update update = {.node = ctl__info(c, node->info.incarnation)};
    return propose_now(c, TOPO_NODE_UPDATE, &update, why, why_bytes);
}

enum rc ctl__settle(struct ctl *c, char *why, size_t why_bytes)
{
    enum rc rc = settle_node(c, why, why_bytes);
    if (rc == RC_OK) rc = forget_others(c, why, why_bytes);
    if (rc != RC_OK || topology_group_of(c->t, c->me) != NULL) return rc;
    const struct topo_node *node = topology_node_find(c->t, c->me);
    struct topo_group_create create = {
        .group = c->opts.new_group,
        .mode = TOPO_ASYNC,
        .min_isr = 1,
        .primary = {.node = c->me, .incarnation = node->info.incarnation}};
    return propose_now(c, TOPO_GROUP_CREATE, &create, why, why_bytes);
}

/* ---- Opening the Raft log. */

static enum rc open_alone(struct ctl *c, char *why, size_t why_bytes)
{
    enum rc rc = ctl__solo_open(c, why, why_bytes);
    if (rc != RC_OK) return rc;
    if (c->stop != NULL) {
        (void)snprintf(why, why_bytes, "%s: %s", c->opts.dir, c->stop);
        return RC_UNSUPPORTED;
    }
    c->me = ctl__find_me(c);
    return ctl__settle(c, why, why_bytes);
}

/* Waits until the only voter has applied its log. It becomes leader at once, and applies the old
 * entries when an entry of its new term is durable. */
static enum rc wait_until_ready(struct ctl *c, char *why, size_t why_bytes)
{
    struct rl_status s;
    for (ctl_status(c, &s); !s.ready && s.failure == NULL; ctl_status(c, &s))
        (void)io_turn(c->opts.io, -1);
    if (s.failure == NULL) return RC_OK;
    (void)snprintf(why, why_bytes, "%s: %s", c->opts.dir, s.failure);
    return RC_IO;
}

static enum rc close_and_clear(struct ctl *c)
{
    struct topology *empty;
    ctl__close_log(c);
    enum rc rc = topology_new(&empty);
    if (rc != RC_OK) return rc;
    ctl__set_copy(c, NULL);
    ctl__set_applied(c, empty);
    if (c->kept != NULL) memset(c->kept, 0, c->kept_count * sizeof *c->kept);
    c->shown = 0;
    return RC_OK;
}

/* Closes the log and reopens the same files with the Raft driver. */
static enum rc change_driver(struct ctl *c, char *why, size_t why_bytes)
{
    enum rc rc = close_and_clear(c);
    if (rc == RC_OK) rc = ctl__raft_open(c, c->raft_id, NULL, why, why_bytes);
    return rc == RC_OK ? wait_until_ready(c, why, why_bytes) : rc;
}

static enum rc disk_result(const struct ctl *c, int err, char *why, size_t why_bytes)
{
    if (err >= 0) return RC_OK;
    (void)snprintf(why, why_bytes, "%s: %s", c->opts.dir, strerror(-err));
    return RC_IO;
}

/* Sets the ids under which the log is opened, and erases a log that belongs to a previous
 * cluster. */
static enum rc take_identity(struct ctl *c, const struct member *m, char *why, size_t why_bytes)
{
    struct ctl_opts *o = &c->opts;
    bool has_log = rl_identity(o->io, o->dir, o->new_cluster.bytes, o->new_node.bytes);
    c->me = m->node;
    if (has_log && topo_cluster_equal(o->new_cluster, m->cluster)) return RC_OK;
    o->new_cluster = m->cluster;
    o->new_node = m->node;
    return disk_result(c, has_log ? rl_erase(o->io, o->dir) : 0, why, why_bytes);
}

/* Opens the log as the member that `m` describes. Takes ownership of m->topology. */
static enum rc open_as_member(struct ctl *c, const struct member *m, char *why, size_t why_bytes)
{
    ctl__set_copy(c, m->topology);
    c->is_member = true;
    c->saved = c->stored = m->needs_rewrite ? 0 : topology_version(c->t);
    const struct topo_node *node = topology_node_find(c->t, m->node);
    if (node == NULL) {
        (void)snprintf(why, why_bytes, "%s: its topology lacks this node", c->file.path);
        return RC_CORRUPT;
    }
    (void)snprintf(c->found_ip, sizeof c->found_ip, "%.*s", (int)node->info.ip.len,
                   (const char *)node->info.ip.data);
    if (!c->recovers) c->life = node->info.incarnation;
    enum rc rc = take_identity(c, m, why, why_bytes);
    return rc == RC_OK ? ctl__raft_open(c, m->raft_id, NULL, why, why_bytes) : rc;
}

static enum rc open_after_leaving(struct ctl *c, const struct member *m, char *why,
                                  size_t why_bytes)
{
    c->is_member = false;
    c->found_ip[0] = '\0';
    enum rc rc = take_identity(c, m, why, why_bytes);
    if (rc == RC_OK) rc = open_alone(c, why, why_bytes);
    return rc == RC_OK ? disk_result(c, member_file_remove(&c->file), why, why_bytes) : rc;
}

/* Opens the log according to the member file in the directory, if there is one. A node that is
 * not a member ends up with the standalone driver. */
static enum rc open_found(struct ctl *c, bool cluster_mode, char *why, size_t why_bytes)
{
    struct member m;
    enum rc rc = member_file_read(&c->file, &m, why, why_bytes);
    if (rc == RC_NOTFOUND) return open_alone(c, why, why_bytes);
    if (rc != RC_OK) return rc;
    if (m.raft_id == 0) return open_after_leaving(c, &m, why, why_bytes);
    if (cluster_mode && member_is_clone(c->opts.io, c->opts.dir)) {
        topology_free(m.topology);
        (void)snprintf(why, why_bytes,
                       "%s: the cluster refused this node, because another process had its id. If "
                       "this is the copy, empty its data directory to join as a new node. To go on "
                       "with this data instead, stop the other and delete the file "
                       "`" MEMBER_CLONE_FILE "` here",
                       c->opts.dir);
        return RC_INVALID;
    }
    if (cluster_mode) {
        rc = open_as_member(c, &m, why, why_bytes);
        c->life = c->incarnation; /* The cluster has yet to register this incarnation. */
        return rc;
    }
    uint32_t nodes = topology_nodes(m.topology);
    topology_free(m.topology);
    /* All other nodes have left the cluster. */
    if (nodes == 1) return open_after_leaving(c, &m, why, why_bytes);
    (void)snprintf(
        why, why_bytes,
        "%s: this node is one of the %u nodes of a cluster: start it with cluster-enabled yes",
        c->opts.dir, nodes);
    return RC_INVALID;
}

static enum rc begin(const struct ctl_opts *opts, struct ctl **out, char *why, size_t why_bytes)
{
    struct ctl *c = ctl__new(opts);
    c->starting = true;
    *out = c;
    enum rc rc = topology_new(&c->applied);
    c->t = c->applied;
    return rc == RC_OK ? rl_lock(opts->io, opts->dir, &c->lock_fd, why, why_bytes) : rc;
}

static enum rc end(struct ctl *c, enum rc rc, struct ctl **out)
{
    if (rc != RC_OK) {
        ctl_close(c);
        return rc;
    }
    c->starting = false;
    ctl__show_map(c);
    *out = c;
    return RC_OK;
}

enum rc ctl_open_solo(const struct ctl_opts *opts, struct ctl **out, char *why_out,
                      size_t why_bytes)
{
    struct ctl *c;
    enum rc rc = begin(opts, &c, why_out, why_bytes);
    if (rc == RC_OK) rc = open_found(c, false, why_out, why_bytes);
    return end(c, rc, out);
}

enum rc ctl_open_voter(const struct ctl_opts *opts, struct ctl **out, char *why_out,
                       size_t why_bytes)
{
    struct ctl *c;
    enum rc rc = begin(opts, &c, why_out, why_bytes);
    if (rc == RC_OK) rc = open_found(c, true, why_out, why_bytes);
    if (rc == RC_OK && !c->is_member) rc = change_driver(c, why_out, why_bytes);
    return end(c, rc, out);
}

enum rc ctl_open_member(const struct ctl_opts *opts, uint64_t id, const struct rl_members *first,
                        struct ctl **out, char *why_out, size_t why_bytes)
{
    struct ctl *c;
    enum rc rc = begin(opts, &c, why_out, why_bytes);
    c->me = opts->new_node;
    if (rc == RC_OK) rc = ctl__raft_open(c, id, first, why_out, why_bytes);
    return end(c, rc, out);
}

/* ---- Joining and leaving clusters. */

enum rc ctl_become_member(struct ctl *c, char *why_out, size_t why_bytes)
{
    if (c->is_member) return RC_OK;
    struct member m = ctl__member(c);
    c->saved = c->stored = topology_version(c->t);
    enum rc rc = disk_result(c, member_file_commit(&c->file, &m), why_out, why_bytes);
    c->life = ctl_listed_incarnation(c);
    c->is_member = rc == RC_OK;
    return rc;
}

/* Commits the member file `m` and reopens the log according to it. Takes ownership of
 * m->topology. */
static enum rc change_cluster(struct ctl *c, const struct member *m, char *why, size_t why_bytes)
{
    enum rc rc = disk_result(c, member_file_commit(&c->file, m), why, why_bytes);
    if (rc == RC_OK) rc = close_and_clear(c);
    if (rc != RC_OK) {
        topology_free(m->topology);
        return rc;
    }
    c->starting = true;
    c->frozen = NULL;
    rc = m->raft_id != 0 ? open_as_member(c, m, why, why_bytes)
                         : open_after_leaving(c, m, why, why_bytes);
    if (rc == RC_OK && !c->is_member) rc = change_driver(c, why, why_bytes);
    if (rc != RC_OK) {
        c->stop = "the new Raft log could not be opened: repair the disk and restart the node";
        return rc;
    }
    c->starting = false;
    ctl__show_map(c);
    return RC_OK;
}

enum rc ctl_join(struct ctl *c, struct bytes snapshot, char *why_out, size_t why_bytes)
{
    struct topology *t = NULL;
    const struct topo_node *node =
        ctl__restore(snapshot, &t) == RC_OK ? topology_node_find(t, c->me) : NULL;
    if (node == NULL) {
        topology_free(t);
        (void)snprintf(why_out, why_bytes,
                       "the topology that it sent is unreadable or lacks this node");
        return RC_INVALID;
    }
    struct member m = {
        .raft_id = node->number, .cluster = topology_cluster_id(t), .node = c->me, .topology = t};
    return change_cluster(c, &m, why_out, why_bytes);
}

enum rc ctl_leave(struct ctl *c, struct topo_id as_node, char *why_out, size_t why_bytes)
{
    struct member m = {.node = as_node};
    rng_secret(m.cluster.bytes, sizeof m.cluster.bytes);
    rng_secret(c->opts.new_group.bytes, sizeof c->opts.new_group.bytes);
    return change_cluster(c, &m, why_out, why_bytes);
}

enum rc ctl_recover(struct ctl *c, struct topo_cluster_id cluster, bool founds, char *why_out,
                    size_t why_bytes)
{
    struct member m = {.raft_id = c->raft_id, .cluster = cluster, .node = c->me};
    enum rc rc = ctl__clone(c->t, &m.topology);
    if (rc != RC_OK) {
        (void)snprintf(why_out, why_bytes, "the topology cannot be copied: %s", rc_text(rc));
        return rc;
    }
    m.topology->cluster_id = cluster;
    c->recovers = true;
    c->founds = founds;
    rc = change_cluster(c, &m, why_out, why_bytes);
    c->recovers = c->founds = false;
    return rc;
}

/* ---- Halting (ctl_halt.h). */

void ctl__halt(struct ctl *c, const char *why)
{
    c->stop = why;
    c->is_halted = true;
}

/* The log goes first. After a crash in between, the node has its old topology, and halts again. */
enum rc ctl__adopt(struct ctl *c, struct bytes snapshot, char *why_out, size_t why_bytes)
{
    assert(c->is_halted);
    struct member m = ctl__member(c);
    m.topology = NULL;
    enum rc rc = c->log_has_parted ? ctl__clone(c->applied, &m.topology)
                                   : ctl__restore(snapshot, &m.topology);
    const struct topo_node *node = rc == RC_OK ? topology_node_find(m.topology, c->me) : NULL;
    if (node == NULL) {
        topology_free(m.topology);
        (void)snprintf(why_out, why_bytes,
                       "it lacks this node, which must join again with an empty directory");
        return RC_INVALID;
    }
    m.raft_id = node->number;
    ctl__close_log(c);
    int err = c->log_has_parted ? 0 : rl_erase(c->opts.io, c->opts.dir);
    if (err >= 0) err = member_file_commit(&c->file, &m);
    topology_free(m.topology);
    return disk_result(c, err, why_out, why_bytes);
}

void ctl__mark_as_clone(struct ctl *c)
{
    int err = member_mark_as_clone(c->opts.io, c->opts.dir);
    if (err < 0)
        log_warning("cluster",
                    "%s{dir}/" MEMBER_CLONE_FILE " cannot be saved: %s{error}. Do not start this "
                    "copy again",
                    c->opts.dir, strerror(-err));
}
