/* moonctl node, failover and slots: the cluster's members, and planned changes of roles and slot
 * owners. */
#include <stdio.h>

#include "cli/agent.h"
#include "cli/membership.h"
#include "cli/output.h"
#include "cli/reshard.h"
#include "cli/steps.h"

#define RETRY_S 0.2
#define NAMES_MAX 1000u

struct change {
    struct peer node;
    bool yes, dry_run;
    double wait_s;
    const char *ranges, *to; /* The arguments of `slots move`. */
    const char **names;      /* The nodes of `node add` and `node remove`, terminated by NULL. */
    bool moves_slots;
};

static enum cli_exit list(const struct change *c, struct members *members)
{
    (void)c;
    output_begin("node.list");
    output_table("nodes", "node id state slots replica_of");
    EACH_MEMBER (m, members) {
        const struct member *primary = members_primary_of(members, m);
        OUTPUT_ROW(AS_WORDS(m->address, STYLE_PLAIN), AS_WORDS(m->id, STYLE_PLAIN),
                   m->failed ? AS_WORDS("failed", STYLE_RED) : AS_WORDS("up", STYLE_GREEN),
                   AS_NUMBER(m->slots),
                   AS_WORDS(primary != NULL ? primary->address : "", STYLE_PLAIN));
    }
    output_end();
    return CLI_OK;
}

static enum cli_exit show_result(const char *result, const struct member *primary)
{
    output_begin("failover");
    output_fact("result", AS_WORDS(result, STYLE_PLAIN));
    output_fact("primary", AS_WORDS(primary->address, STYLE_PLAIN));
    output_end();
    return CLI_OK;
}

/* Returns this node's reachable replica with the most data, or NULL. */
static struct member *best_replica(struct members *members)
{
    struct member *best = NULL;
    double most = -1;
    EACH_MEMBER (m, members) {
        if (m->failed || members_primary_of(members, m) != members->self) continue;
        struct bytes info = peer_info(member_peer(m));
        double offset = bytes_is(fields_text(info, "master_link_status"), "up")
                            ? 1 + fields_number(info, "master_repl_offset")
                            : 0;
        if (peer_check(m->peer) != CLI_OK || offset <= most) continue;
        best = m;
        most = offset;
    }
    return best;
}

/* True if member `who` is a primary according to node `asked`. */
static bool is_primary(struct peer *asked, const struct member *who)
{
    struct members now = members_read(asked, false);
    bool is = false;
    EACH_MEMBER (m, &now) {
        is |= strcmp(m->id, who->id) == 0 && m->primary_id[0] == 0;
    }
    members_free(&now);
    return is;
}

/* Fails over to a replica, retrying until it has caught up. It returns only when the node that the
 * user named knows the new primary, because that node may be stopped next. */
static enum cli_exit await_promotion(struct members *members, struct member *to, double wait_s)
{
    struct peer *replica = member_peer(to), *named = members->self->peer;
    for (double deadline_s = cli_now_s() + wait_s;; cli_sleep(RETRY_S)) {
        const struct resp_value *answer = PEER_TRY(replica, "CLUSTER", "FAILOVER");
        if (is_primary(named, to) && is_primary(replica, to)) break;
        bool late = cli_now_s() > deadline_s;
        if (late || peer_exit_of(answer->text) == CLI_AUTH) peer_expect(replica, answer);
        if (replica->failure != CLI_OK) return peer_check(replica);
        if (named->failure != CLI_OK) return peer_check(named);
        if (late)
            return cli_fail(CLI_TIMEOUT, "See `moonctl status`.",
                            "the failover has not ended after %g seconds", wait_s);
        cli_progress("waiting for %s: %.*s", to->address, BYTES_ARG(answer->text));
    }
    cli_progress_end();
    return CLI_OK;
}

static enum cli_exit promote(const struct change *c, struct members *members,
                             const struct member *from, struct member *to)
{
    fprintf(stderr,
            "%s takes over %u slots from %s. Their clients wait until it has all writes, and are "
            "then redirected.\n",
            to->address, from->slots, from->address);
    if (c->dry_run) return show_result("dry run", to);
    if (!c->yes && !cli_confirm("Go on?")) return CLI_REFUSED;
    enum cli_exit code = await_promotion(members, to, c->wait_s);
    return code == CLI_OK ? show_result("done", to) : code;
}

enum cli_exit step_hand_over(struct peer *primary, double wait_s)
{
    struct members members = members_read(primary, false);
    struct member *to = best_replica(&members);
    enum cli_exit code = to != NULL
                             ? await_promotion(&members, to, wait_s)
                             : cli_fail(CLI_UNHEALTHY, "See `moonctl health`.",
                                        "%s has no replica that could take over", primary->address);
    members_free(&members);
    return code;
}

static enum cli_exit fail_over(const struct change *c, struct members *members)
{
    const struct member *primary = members_primary_of(members, members->self);
    if (primary != NULL) return promote(c, members, primary, members->self);
    struct member *replica = best_replica(members);
    if (replica != NULL) return promote(c, members, members->self, replica);
    return cli_fail(CLI_REFUSED, "CLUSTER REPLICATE on another node gives it one.",
                    "%s has no replica that could take over", members->self->address);
}

/* Waits for a usable replica, which may be restarting or still in its full sync. */
static void await_replica(const struct change *c, struct members *members)
{
    for (double deadline_s = cli_now_s() + c->wait_s; !c->dry_run && cli_now_s() < deadline_s;
         cli_sleep(RETRY_S)) {
        bool has_replica = false;
        EACH_MEMBER (m, members) {
            if (members_primary_of(members, m) != members->self || m->failed) continue;
            has_replica = true;
            if (member_peer(m)->failure != CLI_OK) (void)peer_connect(m->peer);
        }
        if (!has_replica || best_replica(members) != NULL) break;
        cli_progress("waiting for a replica of %s", members->self->address);
    }
    cli_progress_end();
}

static enum cli_exit drain(const struct change *c, struct members *members)
{
    const struct member *primary = members_primary_of(members, members->self);
    if (primary == NULL && members->self->slots > 0) {
        await_replica(c, members);
        return fail_over(c, members);
    }
    return show_result("nothing to hand over", primary != NULL ? primary : members->self);
}

static enum cli_exit apply_plan(const struct change *c, struct reshard *plan)
{
    enum cli_exit code = membership_join(plan->members, c->wait_s);
    if (code == CLI_OK) code = reshard_run(plan);
    return code == CLI_OK ? membership_leave(plan->members, c->wait_s) : code;
}

/* Shows and runs a resharding plan, then frees it. */
static enum cli_exit carry_out(const struct change *c, struct reshard *plan)
{
    enum cli_exit code = CLI_OK;
    bool changes = reshard_show(plan) > 0;
    EACH_MEMBER (m, plan->members) {
        if (!m->joins && !m->leaves) continue;
        fprintf(stderr, "%s will %s the cluster.\n", m->address, m->joins ? "join" : "leave");
        changes = true;
    }
    if (changes && !c->dry_run)
        code = c->yes || cli_confirm("Go on?") ? apply_plan(c, plan) : CLI_REFUSED;
    reshard_free(plan);
    return code;
}

static enum cli_exit rebalance(const struct change *c, struct members *members)
{
    struct reshard *plan = reshard_new(members);
    if (reshard_balance(plan)) return carry_out(c, plan);
    reshard_free(plan);
    return cli_fail(CLI_REFUSED, "`moonctl node add` adds one.",
                    "no other primary could take the slots");
}

static enum cli_exit move_slots(const struct change *c, struct members *members)
{
    struct member *to = members_find(members, c->to);
    if (to == NULL || to->primary_id[0] != 0)
        return cli_fail(CLI_NOT_FOUND, "`moonctl node list` shows addresses and ids.",
                        "%s is no primary of this cluster", c->to);
    struct reshard *plan = reshard_new(members);
    bool valid = reshard_set(plan->to, bytes_of(c->ranges), ',', to);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        valid &= plan->to[slot] == NULL || plan->from[slot] != NULL;
    if (valid) return carry_out(c, plan);
    reshard_free(plan);
    return cli_fail(CLI_USAGE, "Slots are 0 to 16383, written like 0-99,200.",
                    "\"%s\" is no list of slots that have an owner", c->ranges);
}

static enum cli_exit add_nodes(const struct change *c, struct members *members)
{
    for (const char **name = c->names; *name != NULL; name++) {
        enum cli_exit code = membership_plan_join(members, *name);
        if (code != CLI_OK) return code;
    }
    if (!agent_keeps_shape(members->self->peer)) return rebalance(c, members);
    fprintf(stderr,
            "The agent gives new nodes their roles. For more primaries: `moonctl cluster set`.\n");
    return carry_out(c, reshard_new(members));
}

static enum cli_exit retire(const struct change *c, struct members *members)
{
    EACH_MEMBER (m, members) {
        if (m->leaves)
            fprintf(
                stderr,
                "%s will leave the cluster, once the agent has given its role to another node.\n",
                m->address);
    }
    if (c->dry_run) return CLI_OK;
    return c->yes || cli_confirm("Go on?") ? agent_retire(members, c->wait_s) : CLI_REFUSED;
}

static enum cli_exit remove_nodes(const struct change *c, struct members *members)
{
    bool have_slots = false;
    members->self->leaves = c->names[0] == NULL;
    for (const char **name = c->names; *name != NULL; name++) {
        enum cli_exit code = membership_plan_leave(members, *name);
        if (code != CLI_OK) return code;
    }
    if (agent_keeps_shape(members->self->peer)) return retire(c, members);
    EACH_MEMBER (m, members) {
        const struct member *primary = members_primary_of(members, m);
        if (primary != NULL && primary->leaves && !m->leaves)
            return cli_fail(CLI_REFUSED,
                            "Name the replica too, or let it take over with `moonctl node drain`.",
                            "%s has the replica %s", primary->address, m->address);
        have_slots |= m->leaves && m->slots > 0;
    }
    return have_slots ? rebalance(c, members) : carry_out(c, reshard_new(members));
}

typedef enum cli_exit action(const struct change *c, struct members *members);

/* The new nodes are checked first, so that a mistake in their names changes nothing. */
/* Makes the CDC slots of a node that has had all keys cover its cluster. They would otherwise show
 * the keys that move to other nodes as deleted. */
static enum cli_exit widen_cdc_slots(struct peer *node)
{
    const struct resp_value *all = PEER_TRY(node, "CDC.SLOT", "LIST");
    for (const struct resp_value *s = all->items; s < all->items + all->count; s++) {
        char name[80];
        if (fields_get(s, "scope")->text.len > 0 ||
            bytes_is(fields_get(s, "state")->text, "broken"))
            continue;
        snprintf(name, sizeof name, "@%.*s", BYTES_ARG(fields_get(s, "name")->text));
        (void)PEER_CALL(node, "CDC.SLOT", "CREATE", name + 1, name, "CLUSTER");
        if (node->failure != CLI_OK) {
            node->next_step = "No key has moved. Upgrade the node first, or drop its CDC slots.";
            break;
        }
        fprintf(stderr, "The CDC slot %s now covers the cluster.\n", name + 1);
    }
    return peer_check(node);
}

static enum cli_exit enable_cluster(struct change *c, struct members *members)
{
    for (const char **name = c->names; *name != NULL; name++) {
        enum cli_exit code = membership_plan_join(members, *name);
        if (code != CLI_OK) return code;
    }
    fprintf(stderr,
            "%s will become a cluster, and share its slots with the new nodes. It forwards the "
            "requests of its\n"
            "clients. A time series then refuses samples if its compaction rule leads to another "
            "slot.\n",
            c->node.address);
    if (c->dry_run) return CLI_OK;
    if (!c->yes && !cli_confirm("Go on?")) return CLI_REFUSED;
    (void)PEER_CALL(&c->node, "CLUSTER", "ENABLE");
    c->yes = true;
    members_free(members);
    *members = members_read(&c->node, false);
    return peer_check(&c->node);
}

static enum cli_exit run(struct change *c, action *act)
{
    enum cli_exit code = peer_open(&c->node);
    if (code == CLI_OK) {
        if (c->moves_slots && !c->dry_run) reshard_await_idle(&c->node);
        struct members members = members_read(&c->node, false);
        code = peer_check(&c->node);
        if (code == CLI_OK && !members.cluster && act == add_nodes)
            code = enable_cluster(c, &members);
        else if (code == CLI_OK && !members.cluster)
            code = cli_fail(CLI_REFUSED, "`moonctl status` shows a node that stands alone.",
                            "%s is not in cluster mode", c->node.address);
        if (code == CLI_OK && act == add_nodes && members.count == 1 && !c->dry_run)
            code = widen_cdc_slots(&c->node);
        if (code == CLI_OK && members.cluster) code = act(c, &members);
        members_free(&members);
    }
    peer_close(&c->node);
    return code;
}

// clang-format off
#define CHANGE_OPTIONS(c) CONSENT_OPTIONS(c), \
    {.name = "wait", .kind = ARGS_SECONDS, .target = &(c)->wait_s, .help = "so long for a node to catch up, join or leave (30s)"}, \
    PEER_OPTIONS(&(c)->node), OUTPUT_OPTIONS
// clang-format on

enum cli_exit cli_node(int argc, char **argv)
{
    struct change c = {.node = PEER("node"), .wait_s = 30};
    const struct args_option options[] = {CHANGE_OPTIONS(&c)};
    struct args args =
        ARGS("moonctl node list|drain|add|remove [HOST:PORT…] [OPTION…]", options,
             "list shows the members of the cluster as this node knows them.\n"
             "drain prepares the node for a stop: if it is a primary, a replica takes over.\n"
             "add joins new nodes as primaries, and gives all primaries an equal share of slots.\n"
             "A node that stands alone becomes a cluster by that, without a restart.\n"
             "remove moves the slots of the named nodes, or else of this one, to the other\n"
             "primaries, and takes the nodes out of the cluster.\n"
             "After an interruption, the same command goes on where it stopped.\n"
             "\nexamples:\n"
             "  moonctl node list\n"
             "  moonctl node add 10.0.0.7:6379 10.0.0.8:6379 -h 10.0.0.1\n"
             "  moonctl node drain -h 10.0.0.5 --dry-run\n"
             "  moonctl node drain --yes && systemctl restart moon\n");
    static action *const actions[] = {list, drain, add_nodes, remove_nodes};
    static const char *words[NAMES_MAX + 2];
    enum cli_exit code;
    if (!args_read(&args, argc, argv, words, NAMES_MAX + 1, &code)) return code;
    int chosen = args_action(&args, words[0]);
    if (chosen < 0) return CLI_USAGE;
    action *act = actions[chosen];
    c.names = words + 1;
    c.moves_slots = act == add_nodes || act == remove_nodes;
    if (c.names[0] == NULL ? act == add_nodes : !c.moves_slots)
        return cli_fail(CLI_USAGE, args.usage,
                        "add needs addresses; list and drain take their node from -h and -p");
    return run(&c, act);
}

enum cli_exit cli_slots(int argc, char **argv)
{
    struct change c = {.node = PEER("slots"), .moves_slots = true};
    const struct args_option options[] = {
        {.name = "to",
         .kind = ARGS_TEXT,
         .target = &c.to,
         .value = "NODE",
         .help = "address or id of the primary that gets the slots"},
        CONSENT_OPTIONS(&c),
        PEER_OPTIONS(&c.node),
        OUTPUT_OPTIONS};
    struct args args =
        ARGS("moonctl slots move|rebalance [SLOTS] [OPTION…]", options,
             "move gives slots with their keys to one primary.\n"
             "rebalance gives every primary an equal number of slots, new ones included.\n"
             "Clients go on meanwhile. Ctrl-C cancels; what has moved stays.\n"
             "\nexamples:\n"
             "  moonctl slots move 0-999,5000 --to 10.0.0.7:6379\n"
             "  moonctl slots rebalance --dry-run\n"
             "  moonctl slots rebalance --yes\n");
    const char *words[2];
    enum cli_exit code;
    if (!args_read(&args, argc, argv, words, 2, &code)) return code;
    int chosen = args_action(&args, words[0]);
    if (chosen < 0) return CLI_USAGE;
    c.ranges = words[1];
    if ((chosen == 0) != (c.ranges != NULL) || (chosen == 0) != (c.to != NULL))
        return cli_fail(CLI_USAGE, args.usage,
                        "move needs slots and --to; rebalance takes neither");
    return run(&c, chosen == 0 ? move_slots : rebalance);
}

enum cli_exit cli_failover(int argc, char **argv)
{
    struct change c = {.node = PEER("failover"), .wait_s = 30};
    const struct args_option options[] = {CHANGE_OPTIONS(&c)};
    struct args args = ARGS(
        "moonctl failover [OPTION…]", options,
        "A replica becomes the primary of its group; a primary hands over to its best replica.\n"
        "No write is lost.\n"
        "\nexamples:\n"
        "  moonctl failover -h 10.0.0.6\n"
        "  moonctl failover -p 7003 --dry-run\n"
        "  moonctl failover --yes --wait 2m\n");
    enum cli_exit code;
    return args_read(&args, argc, argv, NULL, 0, &code) ? run(&c, fail_over) : code;
}
