/* moonctl pitr writes a node's data as of a given moment into a new directory. It starts from the
 * node's last checkpoint or from a backup, and replays the WAL that the node has retained since
 * (log-retention). */
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "cli/backup/local.h"
#include "cli/moon.h"
#include "shard/base/clock.h"
#include "shard/base/time_text.h"

#define USAGE "moonctl pitr list [OPTION…] | restore TIME DIR [OPTION…]"
#define NEXT_USAGE "`moonctl pitr --help` shows the form."

static const char epilogue[] =
    "TIME is UTC, as in 2026-12-24T21:45:10Z or 2026-12-24T21:45:10.250Z, or has an offset in "
    "place of Z.\nAll that was changed up to then is there, no transaction in parts. DIR must not "
    "exist, or be empty.\nWithout backups the way back ends at the node's last checkpoint. With "
    "--from they count, too,\nas far as the node has kept its log (log-retention).\n"
    "\nexamples:\n"
    "  moonctl pitr list --from /backup\n"
    "  moonctl pitr restore 2026-12-24T21:45:10Z /var/lib/moon-new --from /backup\n";

struct pitr_args {
    const char *action, *time, *target, *from;
    struct log_source source;
};

/* The possible starting points, best first: the node's own checkpoint, then the backups, newest
 * first. */
struct bases {
    struct repository there;
    size_t count;
    char path[STORE_PATH_BYTES];
};

static const char *base_at(struct bases *b, size_t i)
{
    const struct backup *all = (const void *)b->there.backups.data;
    if (i == 0) return "";
    (void)snprintf(b->path, sizeof b->path, "%s/%s", b->there.store.root, all[b->count - i].name);
    return b->path;
}

/* Returns the earliest time in µs that can be restored from that starting point, or -1 if it is
 * unusable. */
static int64_t reach_of(const struct pitr_args *a, const char *base)
{
    char text[64];
    enum cli_exit code =
        moon_ask((const char *const[]){"--copy-log", a->source.path, "", "0", base, "", NULL}, text,
                 sizeof text);
    return code == CLI_OK ? strtoll(text, NULL, 10) : -1;
}

static enum cli_exit list(const struct pitr_args *a, struct bases *b)
{
    int64_t earliest = -1;
    for (size_t i = 0; i <= b->count; i++) {
        int64_t us = reach_of(a, base_at(b, i));
        if (us >= 0 && (earliest < 0 || us < earliest)) earliest = us;
    }
    if (earliest < 0)
        return cli_fail(CLI_NOT_FOUND, NULL, "pitr: there is no log in %s", a->source.path);
    time_t s = earliest / 1000000 + (earliest > 0);
    struct tm tm;
    char text[32];
    (void)strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", gmtime_r(&s, &tm));
    if (earliest == 0)
        puts("any moment up to now: the whole log is there");
    else
        printf("any moment from %s up to now\n", text);
    return CLI_OK;
}

static enum cli_exit restore(const struct pitr_args *a, struct bases *b)
{
    char until[32];
    int64_t us = time_text_parse(a->time);
    if (us <= 0)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "pitr: \"%.64s\" is no time as 2026-12-24T21:45:10Z",
                        a->time);
    if (us / 1000000 > clock_wall_us(&clock_real) / 1000000)
        return cli_fail(CLI_USAGE, NULL, "pitr: %s has not come yet", a->time);
    (void)snprintf(until, sizeof until, "%lld", (long long)us);
    size_t i = 0;
    while (i <= b->count) {
        int64_t from = reach_of(a, base_at(b, i));
        if (from >= 0 && from <= us) break;
        i++;
    }
    /* No starting point fits. Run with the first anyway, so that `moon` prints the reason. */
    if (i > b->count) i = 0;
    const char *base = base_at(b, i);
    enum cli_exit code = moon_run(
        (const char *const[]){"--copy-log", a->source.path, a->target, until, base, "", NULL});
    if (code == CLI_OK) printf("%s: as of %s\n", a->target, a->time);
    return code;
}

static enum cli_exit parse(struct pitr_args *a, int argc, char **argv, bool *helped)
{
    const struct args_option options[] = {
        PEER_OPTIONS(&a->source.node),
        {.name = "dir",
         .kind = ARGS_TEXT,
         .target = &a->source.dir,
         .help = "data directory of a node, instead of asking it"},
        {.name = "key-file",
         .kind = ARGS_TEXT,
         .target = &moon_key_file,
         .help = "keys of what is encrypted (those of the node)"},
        {.name = "from", .kind = ARGS_TEXT, .target = &a->from, .help = "folder of backups"},
    };
    struct args args = {.usage = USAGE,
                        .epilogue = epilogue,
                        .options = options,
                        .options_count = COUNT_OF(options)};
    const char *words[3];
    uint32_t count = 0;
    enum args_result result = args_parse_words(&args, argc, argv, words, COUNT_OF(words), &count);
    *helped = result == ARGS_HELPED;
    if (result != ARGS_DONE) return *helped ? CLI_OK : CLI_USAGE;
    a->action = words[0];
    a->time = words[1];
    a->target = words[2];
    bool known = (count == 1 && strcmp(a->action, "list") == 0) ||
                 (count == 3 && strcmp(a->action, "restore") == 0);
    return known
               ? CLI_OK
               : cli_fail(CLI_USAGE, NEXT_USAGE, "pitr: list, or restore, a time and a directory");
}

enum cli_exit cli_pitr(int argc, char **argv)
{
    struct pitr_args a = {.source.node = PEER("pitr")};
    struct bases b = {0};
    bool helped = false;
    enum cli_exit code = parse(&a, argc, argv, &helped);
    if (code != CLI_OK || helped) return code;
    code = log_source_find(&a.source);
    if (code != CLI_OK) return code;
    if (a.from != NULL && strncmp(a.from, "s3://", 5) == 0)
        return cli_fail(CLI_USAGE, "Use `moonctl restore URL --at TIME`.",
                        "pitr: --from takes a folder");
    if (a.from != NULL) code = repository_open(&b.there, "pitr", a.from);
    b.count = COUNT_IN(struct backup, &b.there.backups);
    if (code == CLI_OK) code = strcmp(a.action, "list") == 0 ? list(&a, &b) : restore(&a, &b);
    repository_close(&b.there);
    return code;
}
