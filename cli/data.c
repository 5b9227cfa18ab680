/* moonctl data: operations on a node's files. For check and repair, the `moon` program in the same
 * folder does the work (moon --check-log), and its output and exit status are passed through. The
 * other actions are in aside.c. */
#include "cli/args.h"
#include "cli/aside.h"
#include "cli/moon.h"
#include "cli/output.h"

#define USAGE "moonctl data check|repair|list|restore|delete DIR [NAME] [OPTION…]"
#define NEXT_USAGE "`moonctl data --help` shows the form."
enum action { CHECK, REPAIR, LIST, RESTORE, DELETE };

struct data {
    bool yes, dry_run;
    enum action action;
    const char *dir, *name;
};

static const char epilogue[] =
    "DIR is the data directory (dir) of a node. For check and repair the node must be stopped.\n"
    "  check    looks for damage in the WAL and the Raft log, and says what a repair loses. Exit "
    "10: damaged\n"
    "  repair   cuts them at the damage: what follows it, and what depends on it, is given up\n"
    "  list     shows the files that the node set aside when it was to take a lesser copy\n"
    "  restore  writes the keys of such a copy into a running node or cluster; the options of\n"
    "           `moonctl restore` follow NAME\n"
    "  delete   deletes such a copy\n"
    "\nexamples:\n"
    "  moonctl data check /var/lib/moon\n"
    "  moonctl data repair /var/lib/moon --dry-run\n"
    "  moonctl data list /var/lib/moon\n"
    "  moonctl data restore /var/lib/moon 20261224T214510.250Z-ahead --merge -h 10.0.0.5\n";

/* Options may come before or after DIR. */
static enum cli_exit parse(struct data *d, int argc, char **argv, bool *helped)
{
    const struct args_option options[] = {
        {.name = "dry-run",
         .kind = ARGS_FLAG,
         .target = &d->dry_run,
         .help = "only show what would be lost"},
        {.name = "key-file",
         .kind = ARGS_TEXT,
         .target = &moon_key_file,
         .help = "keys of what is encrypted"},
        {.name = "yes", .kind = ARGS_FLAG, .target = &d->yes, .help = "do not ask"},
        OUTPUT_OPTIONS,
    };
    struct args args = ARGS(USAGE, options, epilogue);
    /* One extra entry lets an error message name a surplus argument. */
    const char *words[4] = {NULL};
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    int action = args_action(&args, words[0]);
    if (action < 0) return CLI_USAGE;
    uint32_t wanted = action >= RESTORE ? 3 : 2;
    if (count > wanted)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "data: one word too many: \"%.64s\"", words[wanted]);
    if (count < wanted || action == RESTORE)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "data: %s takes a directory%s", words[0],
                        action >= RESTORE ? " and a name, before any option" : "");
    d->action = (enum action)action;
    d->dir = words[1];
    d->name = words[2];
    return CLI_OK;
}

static enum cli_exit run_moon(const char *dir, bool repair)
{
    return moon_run(
        (const char *const[]){"--log-repair", repair ? "yes" : "no", "--check-log", dir, NULL});
}

enum cli_exit cli_data(int argc, char **argv)
{
    struct data d = {0};
    bool helped = false;
    if (argc > 1 && strcmp(argv[1], "restore") == 0 && (argc != 3 || argv[2][0] != '-'))
        return aside_restore(argc - 1, argv + 1);
    enum cli_exit code = parse(&d, argc, argv, &helped);
    if (code != CLI_OK || helped) return code;
    if (d.action == LIST) return aside_list(d.dir);
    if (d.action == DELETE) return aside_remove(d.dir, d.name, d.yes, d.dry_run);
    bool check = d.action == CHECK;
    if (!check && !d.yes && !d.dry_run && !cli_can_confirm()) return CLI_REFUSED;
    code = run_moon(d.dir, false); /* This first run only shows the plan. */
    if (check || code != CLI_UNHEALTHY) return code;
    if (d.dry_run) return CLI_OK;
    if (!d.yes && !cli_confirm("Cut it there? What is named above is lost.")) return CLI_REFUSED;
    return run_moon(d.dir, true);
}
