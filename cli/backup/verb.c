/* moonctl backup: its actions and their options. */
#include <stdio.h>

#include "cli/backup/create.h"
#include "cli/backup/local.h"
#include "cli/backup/owners.h"
#include "cli/backup/stage.h"
#include "cli/moon.h"
#include "cli/output.h"

#define USAGE "moonctl backup create|run|list|verify|prune|restore URL [DIR] [OPTION…]"
#define NEXT_USAGE "`moonctl backup --help` shows the form."
#define CENTURY_S (36525 * 86400.0)
enum action { CREATE, RUN, LIST, VERIFY, PRUNE, RESTORE };

static const char epilogue[] =
    "URL is a folder on this machine or s3://bucket/prefix.\n"
    "  create   backs up the node, or its whole cluster at one moment, into a new folder inside "
    "URL\n"
    "  run      does that on a schedule, and archives the WAL in between, until it is stopped\n"
    "  list     shows the backups, and the moments that each can restore\n"
    "  verify   reads every byte of one backup, or of all\n"
    "  prune    removes old backups, by --keep and --keep-last\n"
    "  restore  makes DIR the data directory of one node. Into a running node or cluster: moonctl "
    "restore\n"
    "\nexamples:\n"
    "  moonctl backup create /backup\n"
    "  moonctl backup run s3://acme/moon --every 1d --keep 7d\n"
    "  moonctl backup verify /backup/20261224T031500.120Z-5f1c\n"
    "  moonctl backup restore /backup/20261224T031500.120Z-5f1c /var/lib/moon-new\n";

struct backup_args {
    const char *words[3];
    uint32_t part;
    uint64_t adopts_before_us;
    struct log_source source;
    struct schedule schedule;
};

/* ---- moonctl backup create */

/* Returns NULL, or the reason why the nodes cannot send their WALs. */
static const char *obstacle(struct peer *node, bool *in_cluster_out)
{
    struct members members = members_read(node, false);
    const char *why = NULL;
    *in_cluster_out = members.cluster;
    EACH_MEMBER (m, &members) {
        if (m->failed || m->primary_id[0] != 0) continue;
        struct bytes error = PEER_TRY(member_peer(m), "BACKUP.HOLD", "0", "0")->text;
        if (fields_skip(&error, "ERR unknown command")) why = "a node is of an older version";
        if (fields_skip(&error, "NOPERM") && !members.cluster)
            why = "the user may not run BACKUP.HOLD";
    }
    members_free(&members);
    return why;
}

static enum cli_exit create(struct backup_args *a, struct repository *r)
{
    struct peer *node = &a->source.node;
    bool in_cluster;
    if (a->source.dir != NULL) return local_create(r, &a->source, a->schedule.create.adopted);
    enum cli_exit code = peer_open(node);
    if (code != CLI_OK) return code;
    const char *why = obstacle(node, &in_cluster);
    if (why == NULL) {
        cli_catch_stop();
        return backup_create(r, node, &a->schedule.create);
    }
    fprintf(stderr, "%s, so the directory of %s is copied%s\n", why, node->address,
            in_cluster
                ? ". THAT IS ONLY THE SLOTS OF ITS GROUP: back up each primary of the cluster"
                : "");
    node->target.ask_password = false;
    return local_create(r, &a->source, a->schedule.create.adopted);
}

/* ---- Restoring into a directory */

static void report_part(const struct manifest *m, uint32_t part)
{
    size_t count = COUNT_IN(struct group_copy, &m->parts);
    struct buf all = {.tag = MEM_CONN};
    owners_add(&all, m);
    (void)owners_resolve(&all, AT_THE_END);
    if (count > 1)
        fprintf(stderr,
                "This is only part %u of 0 to %zu, the slots %s. --part chooses another; `moonctl "
                "restore` takes the whole cluster.\n",
                part, count - 1,
                slot_set_text(&((struct candidate *)(void *)all.data)[part].slots).text);
    buf_free(&all);
}

static enum cli_exit download_into(struct repository *r, struct backup *b, const char *dir,
                                   uint32_t part)
{
    struct store to;
    struct buf names = {.tag = MEM_CONN};
    if (strncmp(dir, "s3://", 5) == 0)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "backup: DIR is a folder");
    enum cli_exit code = store_open(&to, dir);
    if (code != CLI_OK) return code;
    code = store_list(&to, "", &names);
    if (code != CLI_OK) return store_fail(&to, code, "backup");
    EACH_IN (const struct store_name, n, &names) {
        if (strcmp(n->text, "lost+found/") != 0) code = CLI_REFUSED;
    }
    buf_free(&names);
    if (code != CLI_OK) return cli_fail(code, NULL, "backup: %s is not empty", dir);
    code = stage_part(r, b, part, &to, "");
    if (code != CLI_OK) (void)store_remove_all(&to, "log", NULL, NULL);
    if (code == CLI_OK && b->kind == BACKUP_WHOLE) report_part(&b->manifest, part);
    if (code == CLI_OK) printf("%s: copied and checked\n", dir);
    return code;
}

static enum cli_exit restore(const struct backup_args *a, struct repository *r)
{
    struct backup *b = (void *)r->backups.data;
    if (!r->named)
        return cli_fail(CLI_NOT_FOUND, "`moonctl backup list` shows the backups in a folder.",
                        "backup: %s is no backup", a->words[1]);
    size_t count = b->kind == BACKUP_WHOLE ? COUNT_IN(struct group_copy, &b->manifest.parts) : 1;
    if (a->part >= count)
        return cli_fail(CLI_USAGE, NULL, "backup: its parts are 0 to %zu", count - 1);
    if (b->kind == BACKUP_DIRECTORY && r->store.s3 == NULL)
        return moon_run(
            (const char *const[]){"--copy-log", a->words[1], a->words[2], "0", "", "", NULL});
    return download_into(r, b, a->words[2], a->part);
}

/* ---- Parsing the command line. */

static enum cli_exit run(struct backup_args *a, enum action action, struct repository *r)
{
    const struct retention *keep = &a->schedule.keep;
    if (action == LIST) return repository_list(r);
    if (action == VERIFY) return repository_verify(r);
    if (action == RESTORE) return restore(a, r);
    if (r->named)
        return cli_fail(CLI_REFUSED, "Give the folder that holds the backups.",
                        "backup: %s is a backup or a data directory itself", a->words[1]);
    if (action == RUN) {
        EACH_IN (const struct backup, b, &r->backups) {
            if (b->kind != BACKUP_WHOLE || a->adopts_before_us == 0) continue;
            a->schedule.create.adopted =
                (uint64_t)b->until_us < a->adopts_before_us ? cli_keep(bytes_of(b->name)) : NULL;
        }
        enum cli_exit code = peer_open(&a->source.node);
        return code == CLI_OK ? backup_run(r, &a->source.node, &a->schedule) : code;
    }
    bool prunes = keep->seconds > 0 || keep->count > 0;
    if (action == PRUNE && !prunes)
        return cli_fail(CLI_USAGE, NEXT_USAGE, "backup: prune needs --keep or --keep-last");
    enum cli_exit code = action == CREATE ? create(a, r) : CLI_OK;
    if (code == CLI_OK && action == CREATE && prunes) code = repository_read(r);
    return code == CLI_OK && prunes ? repository_prune(r, keep) : code;
}

/* Returns the action's index, or -1 if the verb must end with *code_out. */
static int parse(struct backup_args *a, int argc, char **argv, enum cli_exit *code_out)
{
    struct schedule *s = &a->schedule;
    a->source.node = PEER("backup");
    *s = (struct schedule){.every_s = 86400, .interval_s = 5, .prove_every_s = 86400};
    // clang-format off
    const struct args_option options[] = {
        {.name = "full", .kind = ARGS_FLAG, .target = &s->create.full, .help = "share no file with the last backup"},
        {.name = "from-primaries", .kind = ARGS_FLAG, .target = &s->create.from_primaries, .help = "read no replica"},
        {.name = "max-rate", .kind = ARGS_U64, .target = &s->create.max_rate, .value = "BYTES", .help = "read at most so much a second, such as 50mb"},
        {.name = "every", .kind = ARGS_SECONDS, .target = &s->every_s, .max = CENTURY_S, .help = "run: time between backups (1d)"},
        {.name = "interval", .kind = ARGS_SECONDS, .target = &s->interval_s, .help = "run: time between pieces of the archive (5s)"},
        {.name = "prove-every", .kind = ARGS_SECONDS, .target = &s->prove_every_s, .max = CENTURY_S, .help = "run: time between trial restores (1d); 0 makes none"},
        {.name = "work-dir", .kind = ARGS_TEXT, .target = &s->work_dir, .value = "DIR", .help = "run: where a trial restore is unpacked (TMPDIR)"},
        {.name = "keep", .kind = ARGS_SECONDS, .target = &s->keep.seconds, .max = CENTURY_S, .help = "remove what is not needed to go back so far, such as 7d"},
        {.name = "keep-last", .kind = ARGS_U32, .target = &s->keep.count, .min = 1, .max = UINT32_MAX, .help = "remove all but so many backups"},
        {.name = "adopt", .kind = ARGS_TEXT, .target = &s->create.adopted, .value = "BACKUP", .help = "take over the URL of another cluster, whose newest backup this is"},
        {.name = "adopt-before", .kind = ARGS_U64, .target = &a->adopts_before_us, .value = "MICROSECONDS", .help = "run: the same, if its newest backup is from before this time"},
        {.name = "dry-run", .kind = ARGS_FLAG, .target = &s->keep.dry_run, .help = "prune: only show what would go"},
        {.name = "part", .kind = ARGS_U32, .target = &a->part, .help = "restore: which group (0: that of the node which create asked)"},
        {.name = "dir", .kind = ARGS_TEXT, .target = &a->source.dir, .help = "create: the data directory of a stopped node"},
        {.name = "key-file", .kind = ARGS_TEXT, .target = &moon_key_file, .help = "keys of encrypted data, for verify, --dir and trial restores"},
        S3_OPTIONS, PEER_OPTIONS(&a->source.node), OUTPUT_OPTIONS,
    };
    // clang-format on
    struct args args = ARGS(USAGE, options, epilogue);
    if (!args_read(&args, argc, argv, a->words, COUNT_OF(a->words), code_out)) return -1;
    int action = args_action(&args, a->words[0]);
    *code_out = CLI_USAGE;
    if (action < 0) return -1;
    const char *fault = a->words[1] == NULL || (a->words[2] != NULL) != (action == RESTORE)
                            ? "give one URL, and for restore a directory"
                        : s->interval_s <= 0 || s->every_s <= 0
                            ? "--every and --interval must be more than 0"
                        : s->keep.dry_run && action != PRUNE ? "only prune has --dry-run"
                                                             : NULL;
    if (fault != NULL) (void)cli_fail(CLI_USAGE, NEXT_USAGE, "backup: %s", fault);
    return fault == NULL ? action : -1;
}

enum cli_exit cli_backup_check(int argc, char **argv)
{
    static struct backup_args a;
    enum cli_exit code;
    return parse(&a, argc, argv, &code) < 0 ? code : CLI_OK;
}

enum cli_exit cli_backup(int argc, char **argv)
{
    static struct backup_args a; /* Static because it is too large for the stack. */
    struct repository r;
    enum cli_exit code;
    int action = parse(&a, argc, argv, &code);
    if (action < 0) return code;
    code = repository_open(&r, "backup", a.words[1]);
    if (code == CLI_OK) code = run(&a, (enum action)action, &r);
    repository_close(&r);
    peer_close(&a.source.node);
    return code;
}
