/* moonctl cluster: actions on the cluster as a whole. Each action has its own options, and an entry
 * in the table below. */
#include <stdio.h>

#include "cli/cli.h"

static const struct cli_verb actions[] = {
    {"set", "Declare the shape, the backups or a standby, which the cluster keeps up",
     cli_cluster_set},
    {"plan", "Show the shape, and the steps that lead to it", cli_cluster_agent},
    {"jobs", "Show the latest steps of the agent", cli_cluster_agent},
    {"pause", "Keep the agent from beginning further steps", cli_cluster_agent},
    {"resume", "Let the agent go on", cli_cluster_agent},
    {"vitals", "Show role, place, load and condition of every node", cli_cluster_agent},
    {"events", "Show what has happened", cli_cluster_agent},
    {"tag-rules", "Keep all keys of a prefix on one node", cli_cluster_tag_rules},
    {"transactions", "Show the transactions across nodes that have not ended",
     cli_cluster_transactions},
    {"recover", "Go on after most voters were lost for good", cli_cluster_recover},
    {"restart", "Restart all nodes in turn, with their installed program", cli_cluster_restart},
    {"upgrade", "Show how far an upgrade is, or finish it", cli_cluster_upgrade},
};

static void print_usage(FILE *to)
{
    fputs("usage: moonctl cluster ACTION [OPTION…]\n\nactions:\n", to);
    for (size_t i = 0; i < COUNT_OF(actions); i++)
        fprintf(to, "  %-12s %s\n", actions[i].name, actions[i].summary);
    fputs("\nexamples:\n"
          "  moonctl cluster set --primaries 3 --replicas 1\n"
          "  moonctl cluster upgrade finish --yes\n"
          "  moonctl cluster upgrade --help\n",
          to);
}

enum cli_exit cli_cluster(int argc, char **argv)
{
    const char *next = "`moonctl cluster --help` lists the actions. They come before the options.";
    if (argc < 2) return cli_fail(CLI_USAGE, next, "cluster: an action is missing");
    if (strcmp(argv[1], "--help") == 0) {
        print_usage(stdout);
        return CLI_OK;
    }
    bool lists = strcmp(argv[1], "--words") == 0; /* completion.c asks for this list. */
    for (size_t i = 0; i < COUNT_OF(actions); i++) {
        if (lists) puts(actions[i].name);
        if (strcmp(argv[1], actions[i].name) == 0) return actions[i].run(argc - 1, argv + 1);
    }
    return lists ? CLI_OK : cli_fail(CLI_USAGE, next, "cluster: unknown action \"%.64s\"", argv[1]);
}
