/* node/cluster/member/group_cmd.c: CLUSTER FAILOVER and CLUSTER GROUP. Each command travels through
 * worker 0 to the control thread, which owns the group's state, and is answered when what it
 * asked for has happened. */
#include <inttypes.h>

#include "node/cluster/member/cluster_priv.h"
#include "node/cluster/member/durability.h"
#include "node/cluster/member/group.h"
#include "node/core/commands.h"

static const char *const standing_names[] = {
    [TOPO_OUTSIDE] = "behind", [TOPO_IN_SYNC] = "in-sync", [TOPO_ELIGIBLE] = "eligible"};

#define ERR_STOPS "ERR the node stops"

struct group_command {
    struct loop_post post;
    struct cluster_answer answer;
    struct everywhere *ask;
    struct group_wait wait;
    struct ctl_call call;
    enum group_request request;
    struct topo_group_mode mode;
    struct buf error, text; /* If both are empty, the reply is OK. */
};

/* ---- Carrying a command to the control thread, and its answer back. */

/* Sends the answer, with `error` unless that is NULL. It always returns true, so that an is_over
 * callback can return its result. */
static bool finish(struct group_command *g, const char *error)
{
    if (error != NULL) buf_addf(&g->error, "%s", error);
    cluster_answer(&g->answer);
    return true;
}

static void answered(struct cluster_answer *answer, struct worker *w)
{
    worker_answer(w, container_of(answer, struct group_command, answer)->ask);
}

static void begin(struct worker *w, struct everywhere *ask, void *arg)
{
    struct group_command *g = arg;
    g->ask = ask;
    g->answer.run = answered;
    if (cluster_post(&g->post)) return;
    buf_addf(&g->error, ERR_STOPS);
    worker_answer(w, ask);
}

static void join(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct group_command *g = arg;
    (void)parts;
    (void)count;
    if (g->error.len > 0)
        reply_errorf(c->reply, "%.*s", (int)g->error.len, (const char *)g->error.data);
    else if (g->text.len > 0)
        reply_verbatim(c->reply, "txt", buf_bytes(&g->text));
    else
        reply_ok(c->reply);
    buf_free(&g->error);
    buf_free(&g->text);
    mem_free(MEM_CLUSTER, g, sizeof *g);
}

static void send_to_ctl(struct call *c, const struct group_command *command)
{
    struct group_command *g = mem_alloc(MEM_CLUSTER, sizeof *g);
    *g = *command;
    buf_init(&g->error, MEM_CLUSTER);
    buf_init(&g->text, MEM_CLUSTER);
    worker_ask(c, 0, begin, join, g);
}

static bool orders_are_obeyed(const struct group_inputs *in)
{
    return in->report->serial == group_status(cluster_group()).orders->serial;
}

/* ---- CLUSTER FAILOVER */

static bool failover_is_over(struct group_wait *wait, const struct group_inputs *in)
{
    struct group_command *g = container_of(wait, struct group_command, wait);
    if (in == NULL) return finish(g, ERR_STOPS);
    struct group_status s = group_status(cluster_group());
    return !s.request_pending && finish(g, s.request_error);
}

static void failover_arrives(struct loop_post *post, struct loop *l)
{
    struct group_command *g = container_of(post, struct group_command, post);
    const struct topo_group *topo =
        topology_group_of(ctl_topology(loop_ctl(l)), ctl_me(loop_ctl(l)));
    struct group_status s = group_status(cluster_group());
    if (topo == NULL || (topo->members_count == 1 && s.recovery != RECOVERY_UNPROVEN) ||
        s.orders->role == GROUP_PRIMARY) {
        (void)finish(g, "ERR You should send CLUSTER FAILOVER to a replica");
        return;
    }
    group_request(cluster_group(), g->request);
    g->wait.is_over = failover_is_over;
    cluster_group_wait(&g->wait);
}

static void run_failover(struct call *c)
{
    struct group_command g = {.post.run = failover_arrives, .request = GROUP_HANDOVER};
    if (!cluster_is_on(c)) return;
    if (c->argc == 3 && bytes_is(c->argv[2], "force")) g.request = GROUP_FORCE;
    if (c->argc == 3 && bytes_is(c->argv[2], "takeover")) g.request = GROUP_TAKEOVER;
    if (c->argc > 3)
        cluster__reply_usage(c);
    else if (c->argc == 3 && g.request == GROUP_HANDOVER)
        reply_error(c->reply, ERR_SYNTAX);
    else
        send_to_ctl(c, &g);
}

/* ---- CLUSTER GROUP MODE. It must run on the primary, so that every write after the reply uses
 * the new mode. */

static bool mode_is_over(struct group_wait *wait, const struct group_inputs *in)
{
    struct group_command *g = container_of(wait, struct group_command, wait);
    return (in == NULL || orders_are_obeyed(in)) && finish(g, NULL);
}

static void mode_decided(struct ctl_call *call, const struct ctl_result *result)
{
    struct group_command *g = container_of(call, struct group_command, call);
    if (result->outcome == CTL_APPLIED) {
        g->wait.is_over = mode_is_over;
        cluster_group_wait(&g->wait);
        return;
    }
    buf_addf(&g->error, result->outcome == CTL_UNKNOWN ? "NOQUORUM " : "ERR ");
    (void)finish(g, result->text);
}

static void mode_arrives(struct loop_post *post, struct loop *l)
{
    struct group_command *g = container_of(post, struct group_command, post);
    struct ctl *ctl = loop_ctl(l);
    const struct topo_group *topo = topology_group_of(ctl_topology(ctl), ctl_me(ctl));
    const char *why = "You should send CLUSTER GROUP MODE to the primary of the group";
    if (topo != NULL && topo_id_equal(topo->primary, ctl_me(ctl))) {
        g->mode.group = topo->id;
        g->call.done = mode_decided;
        if (ctl_propose(ctl, &g->call, TOPO_GROUP_MODE, &g->mode, &why)) return;
    }
    buf_addf(&g->error, "ERR ");
    (void)finish(g, why);
}

/* Parses the arguments. Returns NULL or the error. */
static const char *parse_mode(const struct call *c, struct topo_group_mode *out)
{
    int64_t least = 1;
    for (uint8_t mode = TOPO_ASYNC; mode <= (uint8_t)TOPO_SYNC_FSYNC; mode++)
        if (bytes_is(c->argv[3], topo_mode_name(mode))) out->mode = mode;
    if (out->mode == 0) return "ERR The mode of a group is async, sync or sync-fsync";
    if (c->argc != 4 && (c->argc != 6 || !bytes_is(c->argv[4], "min-in-sync"))) return ERR_SYNTAX;
    if (c->argc == 6 &&
        (!num_parse_i64(c->argv[5], &least) || least < 1 || least > TOPOLOGY_MEMBERS_MAX))
        return "ERR MIN-IN-SYNC counts members, the primary too: from 1 to 32";
    if (out->mode == TOPO_ASYNC && least > 1)
        return "ERR MIN-IN-SYNC needs mode sync or sync-fsync: async waits for no replica";
    if (out->mode == TOPO_SYNC_FSYNC && call_conn(c)->worker->shard.journal == NULL)
        return "ERR Mode sync-fsync needs appendonly yes on every member of the group";
    out->min_isr = (uint32_t)least;
    return NULL;
}

/* ---- CLUSTER GROUP INFO */

static void describe_member(struct buf *out, const struct group_inputs *in,
                            const struct topo_group *topo, uint32_t index)
{
    const struct topo_group_member *m = &topo->members[index];
    const struct topo_node_info *info = &topology_node_find(in->topology, m->node)->info;
    bool restarted = m->standing != TOPO_OUTSIDE && m->incarnation != info->incarnation;
    buf_addf(out, "member%u:id=%s,ip=%.*s,port=%u,role=%s,standing=%s", index,
             topo_id_hex(m->node).text, (int)info->ip.len, (const char *)info->ip.data,
             info->port != 0 ? info->port : info->tls_port,
             topo_id_equal(m->node, topo->primary) ? "primary" : "replica",
             restarted ? "restarted" : standing_names[m->standing]);
    for (uint32_t i = 0; i < in->report->replicas_count; i++) {
        const struct group_progress *p = &in->report->replicas[i];
        if (topo_id_equal(p->who.node, m->node) && p->lag_ms != GROUP_NO_STREAM)
            buf_addf(out, ",lag_ms=%u", p->lag_ms);
    }
    buf_addf(out, "\r\n");
}

static bool info_is_over(struct group_wait *wait, const struct group_inputs *in)
{
    struct group_command *g = container_of(wait, struct group_command, wait);
    if (in == NULL) return finish(g, ERR_STOPS);
    const struct topo_group *topo = topology_group_of(in->topology, in->me.node);
    if (topo == NULL) return finish(g, "ERR This node is a member of no group");
    struct group_status s = group_status(cluster_group());
    int64_t lease_ms = s.lease_until_ms > in->now_ms ? (int64_t)(s.lease_until_ms - in->now_ms) : 0;
    buf_addf(&g->text,
             "group:%s\r\nstate:%s\r\nmode:%s\r\nmin_in_sync:%u\r\nin_sync:%u\r\nprimary:%s\r\n",
             topo_id_hex(topo->id).text, s.state, topo_mode_name(topo->mode), topo->min_isr,
             topo_group_isr(topo), topo_id_hex(topo->primary).text);
    buf_addf(&g->text,
             "epoch:%" PRIu64 "\r\npromotions:%" PRIu64 "\r\nlease_ms:%" PRId64
             "\r\nposition:%" PRIu64 "-%" PRIu64 "\r\n",
             topo->epoch, topo->history, s.lease_until_ms == GROUP_LEASE_FOREVER ? -1 : lease_ms,
             in->report->position.history, in->report->position.offset);
    if (s.recovery >= RECOVERY_WAITS)
        buf_addf(&g->text, "recovery:%s\r\nbest_copy:%d\r\n",
                 s.recovery == RECOVERY_WAITS ? "waits-for-members" : "unproven", s.has_best_copy);
    for (uint32_t i = 0; i < topo->members_count; i++)
        describe_member(&g->text, in, topo, i);
    return finish(g, NULL);
}

static void info_arrives(struct loop_post *post, struct loop *l)
{
    struct group_command *g = container_of(post, struct group_command, post);
    (void)l;
    g->wait.is_over = info_is_over;
    cluster_group_wait(&g->wait);
}

static void run_group(struct call *c)
{
    struct group_command g = {.post.run = info_arrives};
    const char *error = NULL;
    if (!cluster_is_on(c)) return;
    if (bytes_is(c->argv[2], "mode") && c->argc > 3) {
        g.post.run = mode_arrives;
        error = parse_mode(c, &g.mode);
    } else if (!bytes_is(c->argv[2], "info") || c->argc > 3) {
        error = "ERR Try CLUSTER GROUP INFO, or CLUSTER GROUP MODE async|sync|sync-fsync "
                "[MIN-IN-SYNC count]";
    }
    if (error != NULL)
        reply_error(c->reply, error);
    else
        send_to_ctl(c, &g);
}

// clang-format off
static const struct cmd_spec subs[] = {
    {.name = "FAILOVER", .run_conn = run_failover, .arity = -2, .flags = CMD_ADMIN | CMD_STALE | CMD_NO_ASYNC_LOADING, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "3.0.0", .preset = PRESET_ADMIN,
     .complexity = "O(1)", .summary = "Makes a replica the master of its group.", .syntax = "[FORCE | TAKEOVER]"},
    {.name = "GROUP", .run_conn = run_group, .arity = -3, .flags = CMD_ADMIN | CMD_STALE | CMD_NOSCRIPT, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "cluster", .since = "8.0.0",
     .complexity = "O(N), N the number of members", .tips = "nondeterministic_output", .preset = PRESET_ADMIN,
     .summary = "Shows the group of this node, or sets when its writes are acknowledged.", .syntax = "<INFO | MODE <ASYNC | SYNC | SYNC-FSYNC> [MIN-IN-SYNC count]>"},
};
static const struct cmd_spec rows[] = {
    {.name = "CLUSTER", .subs = subs, .subs_count = COUNT_OF(subs)},
};
// clang-format on

const struct cmd_table cluster_group_cmds = {.rows = rows, .count = COUNT_OF(rows)};
