/* moonctl cluster upgrade: the last step of a rolling upgrade. Nodes with a newer program behave like the older one
 * until the feature level of the cluster is raised; from then on the older program cannot be a member. */
#include <stdio.h>

#include "cli/members.h"
#include "cli/output.h"

struct upgrade {
    struct peer node;
    bool dry_run, yes, force;
};

static int64_t number(const struct resp_value *map, const char *key)
{
    return fields_get(map, key)->integer;
}

static uint32_t count_older(const struct resp_value *status)
{
    const struct resp_value *nodes = fields_get(status, "nodes");
    uint32_t older = 0;
    for (uint32_t i = 0; i < nodes->count; i++)
        older += number(&nodes->items[i], "level") < number(status, "newest-level");
    return older;
}

static bool is_finished(const struct resp_value *status)
{
    return number(status, "level") >= number(status, "newest-level");
}

/* ---- moonctl cluster upgrade status and finish */

static void show_aside(const struct resp_value *aside)
{
    output_table("set_aside", "kind name node");
    for (const struct resp_value *d = aside->items; d < aside->items + aside->count; d++)
        OUTPUT_ROW(AS_TEXT(fields_get(d, "kind")->text), AS_TEXT(fields_get(d, "name")->text),
                   AS_TEXT(fields_get(d, "node")->text));
}

static enum cli_exit show(struct peer *node, const struct resp_value *status)
{
    const struct resp_value *aside = PEER_CALL(node, "CLUSTER", "DEFINITIONS", "ASIDE");
    if (node->failure != CLI_OK) return peer_check(node);
    const struct resp_value *nodes = fields_get(status, "nodes");
    output_begin("cluster.upgrade");
    output_fact("state", is_finished(status)       ? AS_WORDS("finished", STYLE_GREEN)
                         : count_older(status) > 0 ? AS_WORDS("nodes are older", STYLE_YELLOW)
                                                   : AS_WORDS("ready to finish", STYLE_YELLOW));
    output_fact("level", AS_NUMBER(number(status, "level")));
    output_fact("newest_level", AS_NUMBER(number(status, "newest-level")));
    output_table("nodes", "node id state level");
    for (const struct resp_value *n = nodes->items; n < nodes->items + nodes->count; n++)
        OUTPUT_ROW(AS_TEXT(fields_get(n, "address")->text), AS_TEXT(fields_get(n, "id")->text),
                   AS_TEXT(fields_get(n, "state")->text), AS_NUMBER(number(n, "level")));
    show_aside(aside);
    output_end();
    return CLI_OK;
}

static const struct resp_value *read_status(struct peer *node)
{
    const struct resp_value *status = PEER_CALL(node, "CLUSTER", "UPGRADE", "STATUS");
    if (node->failure != CLI_OK && strstr(node->why, "unknown subcommand") != NULL)
        node->next_step = "This node still runs the older program: upgrade it, or ask another.";
    return status;
}

static enum cli_exit finish(struct upgrade *u)
{
    if (u->dry_run) return CLI_OK;
    if (!u->yes &&
        !(cli_can_confirm() &&
          cli_confirm("After this no node can go back to the older program. Finish the upgrade?")))
        return CLI_REFUSED;
    (void)PEER_CALL(&u->node, "CLUSTER", "UPGRADE", "FINISH");
    return peer_check(&u->node);
}

static enum cli_exit refuse_older(const struct resp_value *status)
{
    const struct resp_value *nodes = fields_get(status, "nodes");
    for (const struct resp_value *n = nodes->items; n < nodes->items + nodes->count; n++)
        if (number(n, "level") < number(status, "newest-level"))
            fprintf(stderr, "%.*s (%.*s) runs an older program\n",
                    BYTES_ARG(fields_get(n, "address")->text),
                    BYTES_ARG(fields_get(n, "id")->text));
    return cli_fail(CLI_REFUSED, "Upgrade or remove them first.",
                    "cluster upgrade: not all nodes are upgraded");
}

static enum cli_exit run(struct upgrade *u, bool finishes)
{
    const struct resp_value *status = read_status(&u->node);
    if (u->node.failure != CLI_OK) return peer_check(&u->node);
    if (!finishes || is_finished(status)) return show(&u->node, status);
    if (count_older(status) > 0) return refuse_older(status);
    enum cli_exit code = finish(u);
    return code == CLI_OK ? show(&u->node, read_status(&u->node)) : code;
}

enum cli_exit cli_cluster_upgrade(int argc, char **argv)
{
    struct upgrade u = {.node = PEER("cluster upgrade")};
    const struct args_option options[] = {
        {.name = "force", .kind = ARGS_FLAG, .target = &u.force, .help = "has no effect"},
        CONSENT_OPTIONS(&u),
        PEER_OPTIONS(&u.node),
        OUTPUT_OPTIONS};
    struct args args =
        ARGS("moonctl cluster upgrade status|finish [OPTION…]", options,
             "status shows the feature level of the cluster, and the one that each node knows.\n"
             "finish raises the level of the cluster once all nodes run the new program.\n"
             "Until then any node can go back to the older program; afterwards none can.\n"
             "\nexamples:\n"
             "  moonctl cluster upgrade status\n"
             "  moonctl cluster upgrade finish --dry-run\n"
             "  moonctl cluster upgrade finish --yes -h 10.0.0.5\n");
    const char *word;
    enum cli_exit code;
    if (!args_read(&args, argc, argv, &word, 1, &code)) return code;
    int chosen = args_action(&args, word);
    if (chosen < 0) return CLI_USAGE;
    code = peer_open(&u.node);
    if (code == CLI_OK) code = run(&u, chosen == 1);
    peer_close(&u.node);
    return code;
}
