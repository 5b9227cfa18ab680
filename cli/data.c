/* moonctl data: check, repair. The log is the journal's to read, and this room may not know it: the program
 * `moon` beside this one does the work (moon --check-log) and its lines and exit status pass through. */
#include "cli/args.h"
#include "cli/cli.h"
#include "cli/moon.h"

#define USAGE "moonctl data check|repair DIR [--dry-run] [--yes]"
#define NEXT_USAGE "`moonctl data --help` shows the form."

struct data {
    bool yes, dry_run;
    const char *action, *dir;
};

static const char epilogue[] = "check says whether the WAL is whole, and what a repair would lose; "
                               "it changes nothing. Exit 10: damaged.\n"
                               "repair cuts the WAL at the damage: what follows it in that WAL, "
                               "and what depends on it, is given up.\n"
                               "DIR is the data directory (dir) of a node that is stopped.\n"
                               "\nexamples:\n"
                               "  moonctl data check /var/lib/moon\n"
                               "  moonctl data repair /var/lib/moon --dry-run\n"
                               "  moonctl data repair /var/lib/moon --yes\n";

/* Options may stand before and after DIR. */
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
    };
    struct args args = {.usage = USAGE,
                        .epilogue = epilogue,
                        .options = options,
                        .options_count = COUNT_OF(options)};
    const char *words[3]; /* one more than there may be, to name it */
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    if (count > 2)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "data: one word too many: \"%.64s\"", words[2]);
    if (count < 2) return cli_fail(CLI_USAGE, NEXT_USAGE, "data: check or repair, and a directory");
    d->action = words[0];
    d->dir = words[1];
    bool known = strcmp(d->action, "check") == 0 || strcmp(d->action, "repair") == 0;
    return known ? CLI_OK
                 : cli_fail(CLI_USAGE, NEXT_USAGE, "data: \"%.64s\" is neither check nor repair",
                            d->action);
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
    enum cli_exit code = parse(&d, argc, argv, &helped);
    if (code != CLI_OK || helped) return code;
    bool check = strcmp(d.action, "check") == 0;
    if (!check && !d.yes && !d.dry_run && !cli_can_confirm()) return CLI_REFUSED;
    code = run_moon(d.dir, false); /* the plan */
    if (check || code != CLI_UNHEALTHY) return code;
    if (d.dry_run) return CLI_OK;
    if (!d.yes && !cli_confirm("Cut the WAL there? What is named above is lost."))
        return CLI_REFUSED;
    return run_moon(d.dir, true);
}
