/* cluster/control/ctl_raft.c: the ctl's driver for cluster mode, a thin adapter to
 * raftlog/raftlog.h. Runs on the control thread. */
#include <stdio.h>

#include "cluster/bus/bus.h"
#include "cluster/control/ctl_priv.h"
#include "shard/base/clock.h"
#include "shard/base/log.h"

/* The Raft log's segment size, unless the voters are fixed. It is as small as on a standalone node,
 * which may have a small disk. */
#define LONE_SEGMENT_BYTES (256u << 10)

static enum rc propose(void *log, struct rl_call *call, const struct rl_request *request,
                       struct bytes payload)
{
    return rl_propose(log, call, request, payload);
}

static void tick(void *log, uint64_t now_ms)
{
    rl_tick(log, now_ms);
}

static void close_log(void *log)
{
    rl_close(log);
}

static void rewrite(void *log)
{
    rl_rewrite(log);
}

static const char *failure(const void *log)
{
    return rl_failure(log);
}

static uint64_t leader(const void *log)
{
    return rl_leader(log);
}

static void status(const void *log, struct rl_status *out)
{
    rl_status(log, out);
}

static void run(void *log)
{
    rl_run(log);
    rl_announce_commit(log);
}

static void receive(void *log, uint64_t now_ms, struct bytes message)
{
    rl_receive(log, now_ms, message);
}

static const struct ctl_driver driver = {.propose = propose,
                                         .tick = tick,
                                         .close = close_log,
                                         .rewrite = rewrite,
                                         .failure = failure,
                                         .leader = leader,
                                         .status = status,
                                         .run = run,
                                         .receive = receive};

struct rl *ctl_raft(struct ctl *c)
{
    return c->driver == &driver ? c->log : NULL;
}

static void send(void *ctx, uint64_t to, const char *address, struct bytes message)
{
    struct ctl *c = ctx;
    const struct ctl_net *net = &c->opts.net;
    if (net->send != NULL) net->send(net->ctx, to, address, BUS_RAFT, BUS_RAFT_MESSAGE, message);
}

/* Returns an incarnation higher than that of any earlier start. The clock may have gone back,
 * and peers remember starts that the Raft log never recorded, so the number is also kept in a
 * file. Failing to save it is only a warning, because a node must start on a full disk too. */
static uint64_t new_incarnation(const struct ctl *c)
{
    uint64_t next = (uint64_t)clock_wall_us(c->opts.clock);
    const struct topo_node *node = topology_node_find(c->t, c->me);
    if (node != NULL && node->info.incarnation >= next) next = node->info.incarnation + 1;
    int err = member_claim_incarnation(c->opts.io, c->opts.dir, &next);
    if (err < 0)
        log_warning("cluster",
                    "%s{dir}/incarnation cannot be saved: %s{error}. Do not set the clock back "
                    "before the next start",
                    c->opts.dir, strerror(-err));
    return next;
}

/* Starts the new Raft log of a recovery, with this node as the only voter and its topology as
 * the first snapshot. */
static enum rc found_log(const struct ctl *c, const struct rl_opts *opts, char *why,
                         size_t why_bytes)
{
    struct rl_members alone = {.count = 1, .at = {{.id = opts->id, .role = RL_VOTER}}};
    struct buf saved = {.tag = MEM_CLUSTER};
    (void)snprintf(alone.at[0].address, sizeof alone.at[0].address, "%s", topo_id_hex(c->me).text);
    enum rc rc = topology_snapshot(c->t, &saved);
    if (rc == RC_OK)
        rc = rl_bootstrap(opts, &alone,
                          &(struct rl_origin){topology_version(c->t), buf_bytes(&saved)}, why,
                          why_bytes);
    buf_free(&saved);
    return rc;
}

enum rc ctl__raft_open(struct ctl *c, uint64_t id, const struct rl_members *first, char *why,
                       size_t why_bytes)
{
    struct rl_opts opts = {.io = c->opts.io,
                           .dir = c->opts.dir,
                           .id = id,
                           .now_ms = c->opts.now_ms,
                           .seed = c->opts.seed,
                           .machine = ctl__machine(c),
                           .link = {.send = send, .ctx = c}};
    struct rl *rl;
    if (first == NULL) opts.segment_bytes = LONE_SEGMENT_BYTES;
    memcpy(opts.cluster_id, c->opts.new_cluster.bytes, sizeof opts.cluster_id);
    memcpy(opts.node_id, c->opts.new_node.bytes, sizeof opts.node_id);
    enum rc rc = first != NULL ? rl_bootstrap(&opts, first, NULL, why, why_bytes) : RC_OK;
    if (rc == RC_EXISTS) rc = RC_OK; /* An earlier start has bootstrapped the log. */
    if (c->founds) rc = found_log(c, &opts, why, why_bytes);
    if (rc != RC_OK) return rc;
    uint64_t claimed = new_incarnation(c);
    rc = rl_open(&opts, &rl, why, why_bytes);
    if (rc != RC_OK) return rc;
    c->driver = &driver;
    c->log = rl;
    c->raft_id = id;
    uint64_t by_log = rl_incarnation(rl, id) + 1;
    c->incarnation = claimed > by_log ? claimed : by_log;
    return RC_OK;
}
