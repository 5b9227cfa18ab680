/* node/data/persistence/replaced.c: makes a spare of a member that the cluster has replaced while it
 * was away. The control thread writes the file REPLACED and restarts the node. That start moves the
 * member's files aside, so that nothing stale can return to the cluster, not even a user. It then
 * renames the file to SEEDS, through which the node joins like a new one.
 *
 * The file has the name of the copy in its first line, and then "host bus-port" for some members. */
#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "cluster/membership/parting.h"
#include "node/cluster/member/cluster.h"
#include "node/core/restart.h"
#include "node/data/persistence/aside.h"
#include "node/operator/config/config.h"
#include "shard/base/durable.h"
#include "shard/base/log.h"
#include "shard/base/text_file.h"
#include "shard/resp/fields.h"

static bool has_seeds;

/* ---- On the control thread. */

static void give_up_membership(struct loop *l)
{
    const struct topology *t = ctl_topology(loop_ctl(l));
    struct buf text = {.tag = MEM_NODE};
    char name[ASIDE_NAME_BYTES];
    aside_choose_name(ASIDE_REPLACED, name);
    buf_addf(&text, "%s\n", name);
    for (uint32_t i = 0; i < topology_nodes(t) && i < CLUSTER_SEEDS_MAX; i++) {
        const struct topo_node_info *n = &topology_node_at(t, i)->info;
        if (!topo_id_equal(n->id, ctl_me(loop_ctl(l))))
            buf_addf(&text, "%.*s %u\n", (int)n->ip.len, (const char *)n->ip.data, n->bus_port);
    }
    bool is_noted = aside_can_move("log") && aside_can_move("raft") &&
                    durable_replace("REPLACED", buf_bytes(&text), true);
    buf_free(&text);
    log_warning("cluster", "the cluster has replaced this node while it was away. %s",
                !is_noted ? "Its files cannot be moved: stop it, and empty its data directory"
                : restart_obstacle() != NULL ? "Restart it, and it returns as a spare"
                                             : "It restarts, and returns as a spare");
    if (!is_noted || restart_obstacle() != NULL || node.stopping) return;
    restart_is_wanted = true;
    node_stop();
}

static void tick(struct loop *l)
{
    static bool has_given_up;
    if (!has_given_up && !node_loading() && (has_given_up = membership_is_replaced(l)))
        give_up_membership(l);
    if (has_seeds && topology_nodes(ctl_topology(loop_ctl(l))) > 1) {
        has_seeds = false;
        (void)unlink("SEEDS");
    }
}

const struct loop_module replaced_loop_module = {.tick = tick};

/* ---- At a start, before any file of the data is open. */

/* Redis's files go too, because they would be imported again. */
static bool move_aside(struct bytes first_line)
{
    char name[ASIDE_NAME_BYTES], dump[256], redis_folder[256], redis_file[256];
    (void)snprintf(name, sizeof name, "%.*s", (int)first_line.len, (const char *)first_line.data);
    config_text("dbfilename", dump);
    config_text("appenddirname", redis_folder);
    config_text("appendfilename", redis_file);
    const char *const files[] = {"log",     "raft", "ancestry",   "definitions", "notes",
                                 "REPLICA", dump,   redis_folder, redis_file,    NULL};
    if (!aside_move(ASIDE_REPLACED, name, files) || rename("REPLACED", "SEEDS") != 0 ||
        !durable_sync(".")) {
        log_warning("start",
                    "this node was replaced, but its files cannot be set aside: %s{error}. Empty "
                    "its data directory",
                    strerror(errno));
        return false;
    }
    aside_announce(name);
    aside_look();
    return true;
}

static int run_first(struct io *io)
{
    struct buf text = {.tag = MEM_NODE};
    uint64_t port;
    (void)io;
    bool must_move = text_file_read("REPLACED", BLOCK_BYTES * 4, &text);
    has_seeds = must_move || text_file_read("SEEDS", BLOCK_BYTES * 4, &text);
    struct bytes rest = buf_bytes(&text), name = fields_cut(&rest, '\n');
    bool ok = !must_move || move_aside(name);
    while (rest.len > 0 && cluster_opts.seeds_count < CLUSTER_SEEDS_MAX) {
        struct bytes line = fields_cut(&rest, '\n'), host = fields_cut(&line, ' ');
        if (!num_parse_u64(line, &port)) continue;
        struct cluster_seed *seed = &cluster_opts.seeds[cluster_opts.seeds_count++];
        (void)snprintf(seed->host, sizeof seed->host, "%.*s", (int)host.len,
                       (const char *)host.data);
        seed->bus_port = (uint16_t)port;
    }
    text_file_free(&text);
    return ok ? -1 : 1;
}

const struct worker_module replaced_module = {.run_tool = run_first};
