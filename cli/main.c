/* moonctl, the administration program. Each verb has its own file, and main() only dispatches
 * through the table below. */
#include "cli/args.h"
#include "cli/cli.h"

#include "shard/base/file_mode.h"
#include "version.h"

#include <locale.h>
#include <signal.h>
#include <stdio.h>
#include <sys/prctl.h>

static enum cli_exit verb_version(int argc, char **argv);
static enum cli_exit verb_help(int argc, char **argv);

static const struct cli_verb verbs[] = {
    {"backup", "Back up a node or a cluster, once or continuously; list and check backups",
     cli_backup},
    {"bench", "Measure a server: throughput, latency, CPU per command", cli_bench},
    {"cluster", "Act on the cluster as a whole", cli_cluster},
    {"completion", "Print the completion script for bash, zsh or fish", cli_completion},
    {"config", "Show, change, compare and check settings", cli_config},
    {"data", "Check or repair the files of a stopped node", cli_data},
    {"demo", "Load sample data: keys, vectors, a graph and a queue", cli_demo},
    {"doctor", "Look for trouble in the settings and the machine of a node", cli_doctor},
    {"export", "Write the keys of a node or a cluster to a file for Redis", cli_export},
    {"failover", "Make a replica the primary of its group", cli_failover},
    {"health", "Exit 0 if all nodes can work, else say why not", cli_health},
    {"help", "Show this text, or that of a verb", verb_help},
    {"import", "Follow a live Redis, Valkey or Moon into this node or cluster, and cut over",
     cli_import},
    {"keys", "Find keys, the biggest and the hottest; delete by prefix", cli_keys},
    {"node", "List the members of a cluster; add, drain or remove some", cli_node},
    {"ping", NULL, cli_ping},
    {"pitr", NULL, cli_pitr},
    {"raft", "Show how the Raft log of a node does", cli_raft},
    {"restore", "Load a backup into a running node or cluster, as of any moment", cli_restore},
    {"shell", "Run commands, with hints and completion", cli_shell},
    {"slots", "Move slots between the nodes of a cluster, or even them out", cli_slots},
    {"status", "Show a node or its cluster on one screen", cli_status},
    {"top", "Watch the busiest commands and keys", cli_top},
    {"version", "Print the version of moonctl", verb_version},
};

static const struct cli_verb *find_verb(const char *name)
{
    for (size_t i = 0; i < COUNT_OF(verbs); i++) {
        if (strcmp(verbs[i].name, name) == 0) return &verbs[i];
    }
    return NULL;
}

static void print_usage(FILE *to)
{
    fputs("usage: moonctl VERB [OPTION…]\n\nverbs:\n", to);
    for (size_t i = 0; i < COUNT_OF(verbs); i++) {
        if (verbs[i].summary != NULL) fprintf(to, "  %-10s %s\n", verbs[i].name, verbs[i].summary);
    }
    fputs("\nexamples:\n"
          "  moonctl status                  the node on port 6379, or its cluster\n"
          "  moonctl shell -h 10.0.0.5       type commands\n"
          "  moonctl keys --help             all options of one verb\n"
          "\nexit codes: 0 ok, 1 failed, 2 usage, 3 not found, 4 auth, 5 refused, 6 timeout, 7 no\n"
          "quorum, 10 unhealthy. A password is read from the variable MOONCTL_AUTH "
          "([user:]password).\n",
          to);
}

static enum cli_exit unknown_verb(const char *word)
{
    const char *names[COUNT_OF(verbs)];
    char next[96] = "`moonctl --help` lists the verbs.";
    for (size_t i = 0; i < COUNT_OF(verbs); i++)
        names[i] = verbs[i].name;
    const char *nearest = cli_nearest(word, names, COUNT_OF(names));
    if (nearest != NULL) snprintf(next, sizeof next, "Did you mean `moonctl %s`?", nearest);
    if (word[0] == '-') snprintf(next, sizeof next, "The verb comes first: moonctl status -p 7000");
    return cli_fail(CLI_USAGE, next, "unknown verb \"%.64s\"", word);
}

static enum cli_exit verb_help(int argc, char **argv)
{
    char help[] = "--help";
    if (argc < 2) {
        print_usage(stdout);
        return CLI_OK;
    }
    const struct cli_verb *verb = find_verb(argv[1]);
    if (verb == NULL) return unknown_verb(argv[1]);
    if (verb->run == verb_help) {
        print_usage(stdout);
        return CLI_OK;
    }
    char *verb_argv[] = {argv[1], help, NULL};
    return verb->run(2, verb_argv);
}

static enum cli_exit verb_version(int argc, char **argv)
{
    static const char *const formats[] = {"text", "json", NULL};
    uint32_t format = 0;
    const struct args_option options[] = {
        {.letter = 'o',
         .name = "output",
         .kind = ARGS_CHOICE,
         .target = &format,
         .choices = formats,
         .help = "text or json"},
    };
    struct args args = {.usage = "moonctl version [-o text|json]",
                        .options = options,
                        .options_count = COUNT_OF(options)};
    enum args_result parsed = args_parse(&args, argc, argv);
    if (parsed != ARGS_DONE) return parsed == ARGS_HELPED ? CLI_OK : CLI_USAGE;
#ifdef MOON_COMMIT
    const char *commit = MOON_COMMIT;
#else
    const char *commit = "";
#endif
    if (format == 1) {
        printf("{\"schema\": \"moonctl.version/1\", \"version\": \"%s\", \"commit\": \"%s\"}\n",
               MOON_VERSION, commit);
    } else {
        printf("moonctl %s%s%s%s\n", MOON_VERSION, commit[0] ? " (" : "", commit,
               commit[0] ? ")" : "");
    }
    return CLI_OK;
}

int main(int argc, char **argv)
{
    if (argc < 2) {
        print_usage(stderr);
        return CLI_USAGE;
    }
    file_mode_restrict();
    if (cli_is_job()) (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    /* Set only LC_CTYPE, for the display widths of characters. Numbers keep the C locale's
     * format. */
    (void)setlocale(LC_CTYPE, "C.UTF-8");
    const char *word = argv[1];
    if (strcmp(word, "--words") == 0) { /* completion.c asks for this list. */
        for (size_t i = 0; i < COUNT_OF(verbs); i++)
            if (verbs[i].summary != NULL) puts(verbs[i].name);
        return CLI_OK;
    }
    if (strcmp(word, "--help") == 0 || strcmp(word, "-h") == 0) word = "help";
    if (strcmp(word, "--version") == 0) word = "version";
    const struct cli_verb *verb = find_verb(word);
    if (verb == NULL) return (int)unknown_verb(word);
    enum cli_exit code = verb->run(argc - 1, argv + 1);
    /* A full disk or a closed pipe on stdout is a failure, since the output did not arrive. */
    if ((fflush(stdout) != 0 || ferror(stdout)) && code == CLI_OK)
        code = cli_fail(CLI_FAILED, NULL, "cannot write the output");
    return (int)code;
}
