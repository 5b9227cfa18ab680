/* moonctl restore: chooses the backup, shows the plan, and downloads and checks all of it before the target is touched. Then one part
 * after the other is replayed by a scratch node (stage.h) and written into the target (load.h). */
#include <errno.h>
#include <stdlib.h>

#include "cli/backup/claims.h"
#include "cli/backup/load.h"
#include "cli/backup/sealed.h"
#include "cli/backup/stage.h"
#include "cli/moon.h"
#include "cli/output.h"
#include "shard/base/scope.h"
#include "shard/base/time_text.h"

#define USAGE "moonctl restore URL… [OPTION…]"
#define NEXT_USAGE "`moonctl restore --help` shows the form."
#define NEXT_LIST "`moonctl backup list` shows the moments that can be restored."
#define URLS_MAX 256u

static const char epilogue[] = "URL is one backup, or the folder or s3://bucket/prefix that holds "
                               "them: then the newest moment is taken,\n"
                               "or the one of --at. The target runs and is empty; it may be one "
                               "node or a cluster of any size.\n"
                               "One prefix or workspace can be restored beside other data. This "
                               "machine needs disk for the backup and\n"
                               "memory for its largest group. Several URLs are the backups that "
                               "older versions made of each primary.\n"
                               "\nexamples:\n"
                               "  moonctl restore s3://acme/moon -h new-cluster\n"
                               "  moonctl restore /backup --at 2026-12-24T21:45:10Z --yes\n"
                               "  moonctl restore /backup --prefix cart: --replace\n";

struct restore {
    struct peer node;
    const char *urls[URLS_MAX], *at, *prefix, *workspace, *work_dir;
    bool replaces, merges, data_only, dry_run, yes;
    size_t count; /* of URLs */
    struct repository *repositories;
    struct backup *backup; /* of the first one */
    int64_t at_us;         /* 0: the backup's own moment */
    struct store work;
    struct scope scope;
    char workspace_id[SCOPE_ID_TEXT + 1];
    struct load load;
    uint64_t live; /* keys of the target that are in the way */
    bool has_begun;
};

static size_t parts_of(const struct restore *r)
{
    return r->backup->kind == BACKUP_WHOLE ? COUNT_IN(struct part, &r->backup->manifest.parts)
                                           : r->count;
}

/* ---- which backup */

/* An archive is exact. Before its own moment a backup shows what one member had, which a replica got a little late. */
static struct backup *covering(struct repository *repository, int64_t at_us,
                               enum cli_exit *code_out)
{
    struct backup *all = (void *)repository->backups.data, *found = NULL;
    for (struct backup *b = all + COUNT_IN(struct backup, &repository->backups);
         b > all && *code_out == CLI_OK;) {
        if ((--b)->kind != BACKUP_WHOLE || (b->manifest.is_partial && !repository->named)) continue;
        if (at_us <= b->until_us && at_us >= manifest_from_us(&b->manifest)) found = b;
        if (at_us <= b->until_us) continue;
        *code_out = backup_list_archive(repository, b);
        if (at_us <= b->archived_us) return b;
        if (found != NULL) break;
    }
    return found;
}

static struct backup *newest_of(const struct repository *repository)
{
    return (struct backup *)(void *)(repository->backups.data + repository->backups.len) - 1;
}

static enum cli_exit choose(struct restore *r)
{
    struct repository *repository = r->repositories;
    enum cli_exit code = CLI_OK;
    if (repository->backups.len == 0)
        return cli_fail(CLI_NOT_FOUND, NULL, "restore: there is no backup in %s", r->urls[0]);
    struct backup *newest = newest_of(repository);
    while (backup_is_partial(repository, newest) && !repository->named) {
        if (newest-- == (void *)repository->backups.data)
            return cli_fail(CLI_NOT_FOUND, "Name one to restore what it has.",
                            "restore: all backups in %s are partial", r->urls[0]);
    }
    r->backup =
        r->at_us == 0 || (newest->kind == BACKUP_DIRECTORY && repository_newest(repository) == NULL)
            ? newest
            : covering(repository, r->at_us, &code);
    if (code != CLI_OK) return code;
    if (r->backup == NULL)
        return cli_fail(CLI_REFUSED, NEXT_LIST,
                        "restore: no backup reaches %s; the newest moment is %s",
                        time_text_of(r->at_us).text, time_text_of(newest->archived_us).text);
    if (r->backup->kind == BACKUP_DAMAGED)
        return cli_fail(CLI_UNHEALTHY, "Name an earlier one, or a moment.",
                        "restore: the newest backup, %s, is damaged", newest->name);
    if (r->backup->kind == BACKUP_DIRECTORY && r->at_us > r->backup->until_us &&
        r->backup->until_us > 0)
        return cli_fail(CLI_REFUSED, NEXT_LIST, "restore: %s ends at %s", newest->name,
                        time_text_of(newest->until_us).text);
    if (r->at_us != 0 || repository->named) return CLI_OK;
    code = backup_list_archive(repository, newest);
    if (newest->archived_us > newest->until_us) r->at_us = newest->archived_us;
    return code;
}

static enum cli_exit open_all(struct restore *r)
{
    r->repositories = mem_zalloc(MEM_CONN, r->count * sizeof *r->repositories);
    for (size_t i = 0; i < r->count; i++) {
        struct repository *repository = &r->repositories[i];
        enum cli_exit code = repository_open(repository, "restore", r->urls[i]);
        if (code != CLI_OK) return code;
        if (r->count == 1) break;
        if (repository->backups.len == 0)
            return cli_fail(CLI_NOT_FOUND, NULL, "restore: there is no backup in %s", r->urls[i]);
        if (repository_newest(repository) != NULL || newest_of(repository)->kind == BACKUP_WHOLE)
            return cli_fail(CLI_USAGE, "Give only that URL.",
                            "restore: %s has a backup of a whole node or cluster, which cannot be "
                            "combined with others",
                            r->urls[i]);
        if (newest_of(repository)->kind == BACKUP_DAMAGED)
            return cli_fail(CLI_UNHEALTHY, "Name an earlier one.",
                            "restore: the newest backup in %s is damaged", r->urls[i]);
    }
    return choose(r);
}

/* ---- the target */

static bool always(void *ctx, uint32_t db, struct bytes key)
{
    (void)ctx, (void)db, (void)key;
    return true;
}

static uint64_t count_target(struct restore *r)
{
    return r->load.prefix.len > 0 ? sink_scan(r->load.sink, r->load.prefix, NULL, NULL)
                                  : sink_count_keys(r->load.sink);
}

static enum cli_exit check_target(struct restore *r)
{
    struct sink *s = r->load.sink;
    struct bytes role = fields_text(
        SINK_CALL(s, s->lanes, 0, BYTES_LIT("INFO"), BYTES_LIT("replication"))->text, "role");
    if (bytes_is(role, "slave"))
        return cli_fail(CLI_REFUSED, "Restore into its primary.", "restore: %s is a replica",
                        s->entry.address);
    r->live = r->workspace != NULL && r->scope.len == 0 ? 0 : count_target(r);
    if (!sink_is_ok(s) || r->live == 0 || r->replaces || r->merges) return peer_check(&s->entry);
    return cli_fail(
        CLI_REFUSED,
        "--replace deletes them first; --merge keeps them, and adds the keys that are missing.",
        "restore: the target has %s%s", keys_text(r->live).text,
        r->load.prefix.len > 0 ? " of that prefix or workspace" : "");
}

static void take_workspace(struct restore *r, struct bytes id)
{
    if (!scope_from_id(id, &r->scope) || r->scope.len == 0) return;
    r->load.prefix = scope_bytes(&r->scope);
    (void)scope_id(r->load.prefix, r->workspace_id);
}

static enum cli_exit find_workspace(struct restore *r, struct peer *scratch)
{
    const struct resp_value *all = PEER_CALL(scratch, "WS", "LIST");
    uint32_t found = 0;
    bool by_id = r->scope.len > 0;
    for (uint32_t i = 0; i < all->count; i++) {
        const struct resp_value *w = &all->items[i], *words = w->items;
        struct bytes id = w->type == RESP_MAP ? fields_get(w, "id")->text : words[0].text;
        struct bytes name = w->type == RESP_MAP ? fields_get(w, "name")->text : words[1].text;
        if (by_id ? !bytes_is(id, r->workspace_id) : !bytes_equal(name, bytes_of(r->workspace)))
            continue;
        take_workspace(r, id);
        found++;
    }
    if (found == 1) return check_target(r);
    return cli_fail(found == 0 ? CLI_NOT_FOUND : CLI_REFUSED, found == 0 ? NULL : "Give its id.",
                    "restore: at that moment the backup has %u workspaces \"%s\"", found,
                    r->workspace);
}

static bool note_database(void *other_out, uint32_t db, struct bytes key)
{
    (void)key;
    *(bool *)other_out |= db != 0;
    return false;
}

/* The keys of the prefix in a part. */
static uint64_t count_wanted(struct restore *r, struct peer *scratch, bool *other_databases_out)
{
    struct sink *part = sink_open(scratch);
    uint64_t count = sink_scan(part, r->load.prefix, note_database, other_databases_out);
    sink_close(part);
    return count;
}

/* The keys of a prefix go only once the backup has shown that it has some. */
static void clear_target(struct restore *r, struct peer *scratch)
{
    if (!r->replaces || r->live == 0 ||
        (r->prefix != NULL && count_wanted(r, scratch, &(bool){false}) == 0))
        return;
    (void)sink_scan(r->load.sink, r->load.prefix, always, NULL);
    r->live = 0;
}

/* The last checks, with the first part loaded; then the target changes. */
static enum cli_exit begin(struct restore *r, struct peer *scratch)
{
    struct sink *s = r->load.sink;
    uint64_t databases[4];
    databases_of(PEER_CALL(scratch, "INFO", "keyspace")->text, databases);
    enum cli_exit code = r->workspace != NULL ? find_workspace(r, scratch) : check_target(r);
    if (code != CLI_OK) return code;
    bool other_databases =
        !s->has_databases && (databases[0] >> 1 | databases[1] | databases[2] | databases[3]) != 0;
    if (other_databases && r->load.prefix.len > 0) {
        other_databases = false;
        (void)count_wanted(r, scratch, &other_databases);
    }
    if (other_databases)
        return cli_fail(
            CLI_REFUSED, "Run `moonctl cluster upgrade finish`, or restore into a single node.",
            "restore: the backup has keys outside database 0, the only one of this cluster");
    r->has_begun = true;
    clear_target(r, scratch);
    load_begin(&r->load);
    return peer_check(&s->entry);
}

/* ---- the plan */

static void show_plan(const struct restore *r)
{
    const struct backup *b = r->backup;
    const struct sink *s = r->load.sink;
    FILE *to = output_format == OUTPUT_TABLE ? stdout : stderr;
    int64_t us = r->at_us != 0 ? r->at_us : b->until_us;
    fprintf(to, "from   %s/%s: %zu part%s, %.1f MB", r->repositories->store.root, b->name,
            parts_of(r), parts_of(r) == 1 ? "" : "s", (double)b->bytes / 1e6);
    if (b->kind == BACKUP_WHOLE) fprintf(to, ", %s", keys_text(manifest_keys(&b->manifest)).text);
    fprintf(to, "%s\n",
            r->at_us > b->until_us && b->kind == BACKUP_WHOLE ? ", and its archive" : "");
    for (size_t i = 1; i < r->count; i++)
        fprintf(to, "and    %s/%s\n", r->repositories[i].store.root,
                newest_of(&r->repositories[i])->name);
    if (b->kind == BACKUP_DIRECTORY)
        fprintf(
            to,
            "       A data directory holds one node: of a cluster, give that of each primary.\n");
    if (b->manifest.is_partial)
        fprintf(to, "       It is PARTIAL: it lacks the slots of a group that was down.\n");
    fprintf(to, "as of  %s\n", us != 0 ? time_text_of(us).text : "its end");
    fprintf(to, "into   %s, %s %zu primar%s\n", s->entry.address,
            s->members.cluster ? "a cluster of" : "alone:", s->count, s->count == 1 ? "y" : "ies");
    if (r->workspace != NULL || r->prefix != NULL)
        fprintf(to, "only   the %s %s\n", r->prefix != NULL ? "keys that begin with" : "workspace",
                r->prefix != NULL ? r->prefix : r->workspace);
    else
        fprintf(to, "with   functions, indexes, workspaces and history%s\n",
                r->data_only ? ""
                : r->merges  ? "; users; each only if the target lacks it"
                : b->manifest.settings.len > 0
                    ? "; users that the target lacks; settings of the cluster"
                    : "; users that the target lacks");
    if (r->live > 0)
        fprintf(to, "%s %s of the target\n", r->replaces ? "DELETES" : "keeps ",
                keys_text(r->live).text);
    (void)fflush(to);
}

/* ---- the work */

/* A data directory does not say how far back it reaches; moon finds that out. */
static enum cli_exit download(struct restore *r)
{
    if (r->backup->kind == BACKUP_WHOLE)
        return stage_download(r->repositories, r->backup, r->at_us, &r->work, -1);
    enum cli_exit code = CLI_OK;
    for (size_t i = 0; i < r->count && code == CLI_OK; i++) {
        struct store to;
        char folder[STORE_PATH_BYTES], from[32];
        snprintf(folder, sizeof folder, "%s/%zu", r->work.root, i);
        code = store_open(&to, folder);
        to.is_temporary = true;
        if (code == CLI_OK)
            code = stage_download(&r->repositories[i],
                                  i == 0 ? r->backup : newest_of(&r->repositories[i]), 0, &to, 0);
        if (code == CLI_OK &&
            moon_ask((const char *const[]){"--log-repair", "no", "--check-log", folder, NULL}, from,
                     sizeof from) == CLI_UNHEALTHY)
            code = cli_fail(CLI_UNHEALTHY, "`moonctl backup verify` names the place.",
                            "restore: %s is damaged", r->urls[i]);
        if (code != CLI_OK || r->at_us == 0) continue;
        code = moon_ask((const char *const[]){"--copy-log", folder, "", "0", "", "", NULL}, from,
                        sizeof from);
        if (code != CLI_OK || strtoll(from, NULL, 10) > r->at_us)
            code = cli_fail(CLI_REFUSED, NULL, "restore: %s does not reach back to that moment",
                            r->urls[i]);
    }
    return code;
}

static enum cli_exit load_one(struct restore *r, size_t part, const struct slot_set *slots)
{
    char folder[STORE_PATH_BYTES];
    struct scratch scratch;
    snprintf(folder, sizeof folder, "%s/%zu", r->work.root, part);
    bool is_scanned = r->replaces && r->prefix != NULL; /* by clear_target() */
    enum cli_exit code = scratch_start(&scratch, folder, r->at_us, is_scanned);
    if (code == CLI_OK && r->has_begun) clear_target(r, &scratch.peer);
    if (code == CLI_OK && !r->has_begun) code = begin(r, &scratch.peer);
    if (code == CLI_OK) load_part(&r->load, &scratch.peer, slots);
    cli_progress_end();
    if (code == CLI_OK)
        code = peer_check(sink_is_ok(r->load.sink) ? &scratch.peer : &r->load.sink->entry);
    scratch_stop(&scratch);
    (void)store_remove_all(&r->work, store_path("%zu", part).text, NULL, NULL);
    return code;
}

static enum cli_exit load_all(struct restore *r)
{
    size_t count = parts_of(r);
    struct slot_set *sets = mem_alloc(MEM_CONN, count * sizeof *sets), shared;
    enum cli_exit code = CLI_OK;
    for (size_t i = 0; i < count; i++)
        sets[i] = slot_set_all();
    int32_t missing = r->backup->kind == BACKUP_WHOLE
                          ? claims_resolve(&r->backup->manifest,
                                           r->at_us != 0 ? r->at_us : INT64_MAX, sets, &shared)
                          : -1;
    if (missing >= 0 && r->at_us != 0)
        code = cli_fail(CLI_REFUSED, "Choose a moment a little earlier or later.",
                        "restore: at that moment no part of the backup had slot %d", missing);
    for (size_t i = 0; i < count && code == CLI_OK; i++)
        if (slot_set_count(&sets[i]) > 0 || (i + 1 == count && !r->has_begun))
            code = load_one(r, i, &sets[i]);
    mem_free(MEM_CONN, sets, count * sizeof *sets);
    return code;
}

static enum cli_exit unseal(struct restore *r)
{
    struct manifest *m = &r->backup->manifest;
    if (r->data_only ||
        (sealed_open(&m->users, moon_key_file) && sealed_open(&m->settings, moon_key_file)))
        return CLI_OK;
    return cli_fail(CLI_REFUSED, "Give the file with its key by --key-file.",
                    "restore: the backup is encrypted with another key");
}

static enum cli_exit finish(struct restore *r)
{
    const struct manifest *m = &r->backup->manifest;
    struct load *l = &r->load;
    uint32_t users = 0, settings = 0;
    r->has_begun = !r->replaces || r->live == 0;
    if (!r->has_begun)
        return cli_fail(CLI_NOT_FOUND, NULL,
                        "restore: at that moment the backup has no key with that prefix");
    load_finish(l);
    uint64_t restored = l->sent - l->sink->kept, found = count_target(r),
             may_lack = load_count_volatile(l);
    /* A piece of the archive may have brought newer users. */
    if (unseal(r) != CLI_OK) return CLI_REFUSED;
    if (!r->data_only && r->prefix == NULL)
        users = load_users(l->sink, buf_bytes(&m->users),
                           r->workspace != NULL ? r->workspace_id : NULL);
    if (!r->data_only && !r->merges && l->prefix.len == 0)
        settings = load_settings(l->sink, buf_bytes(&m->settings));
    if (!sink_is_ok(l->sink)) return peer_check(&l->sink->entry);
    if (l->kept_history)
        fprintf(
            stderr,
            "the target has retention rules for these keys, so it keeps its own history of them\n");
    output_begin("restore");
    output_fact("keys_in_backup", AS_NUMBER(l->sent));
    output_fact("keys_restored", AS_NUMBER(restored));
    output_fact("keys_kept", AS_NUMBER(l->sink->kept));
    output_fact("keys_in_target", AS_NUMBER(found));
    output_fact("history_entries", AS_NUMBER(l->entries));
    output_fact("definitions", AS_NUMBER(l->definitions));
    output_fact("users", AS_NUMBER(users));
    output_fact("settings", AS_NUMBER(settings));
    output_end();
    if (found + may_lack >= restored) return CLI_OK;
    return cli_fail(CLI_UNHEALTHY, "Does it evict keys (maxmemory), or has it had a failover?",
                    "restore: the target lacks at least %llu of the restored keys",
                    (unsigned long long)(restored - found - may_lack));
}

static void tell_state_of_target(const struct restore *r)
{
    if (!r->has_begun)
        fputs("The target is unchanged.\n", stderr);
    else /* After a merge, --replace would delete the keys that the merge was to keep. */
        fprintf(stderr, "The target may hold a part of the data now. Run it again with %s.\n",
                r->merges ? "--merge" : "--replace");
}

static enum cli_exit work(struct restore *r)
{
    char folder[sizeof r->work.root], spool[sizeof folder + 16];
    const char *parent = r->work_dir != NULL ? r->work_dir : getenv("TMPDIR");
    snprintf(folder, sizeof folder, "%s/moon-restore-XXXXXX",
             parent != NULL && parent[0] != 0 ? parent : "/tmp");
    if (mkdtemp(folder) == NULL)
        return cli_fail(CLI_FAILED, "--work-dir chooses another place.",
                        "restore: cannot create %s: %s", folder, strerror(errno));
    snprintf(spool, sizeof spool, "%s/history", folder);
    cli_catch_stop();
    enum cli_exit code = store_open(&r->work, folder);
    r->work.is_temporary = true;
    r->load.spool = fopen(spool, "w+e");
    if (r->load.spool == NULL)
        code = cli_fail(CLI_FAILED, NULL, "restore: cannot create %s: %s", spool, strerror(errno));
    if (code == CLI_OK) code = download(r);
    if (r->backup->kind == BACKUP_WHOLE && r->load.prefix.len == 0)
        r->load.expected = manifest_keys(&r->backup->manifest);
    if (code == CLI_OK) code = load_all(r);
    if (code == CLI_OK) code = finish(r);
    if (code != CLI_OK) tell_state_of_target(r);
    if (r->load.spool != NULL) (void)fclose(r->load.spool);
    (void)store_remove_all(&r->work, "", NULL, NULL);
    return code;
}

static enum cli_exit run(struct restore *r)
{
    enum cli_exit code = open_all(r);
    if (code == CLI_OK) code = target_resolve(&r->node.target);
    if (code != CLI_OK) return code;
    r->load = (struct load){.sink = sink_open(&r->node),
                            .prefix = bytes_of(r->prefix != NULL ? r->prefix : ""),
                            .of_workspace = r->workspace != NULL,
                            .merges = r->merges};
    if (r->workspace != NULL) take_workspace(r, bytes_of(r->workspace));
    code = check_target(r);
    if (code != CLI_OK) return code;
    struct manifest *m = &r->backup->manifest;
    if ((manifest_is_encrypted(m) || sealed_is(&m->users)) && moon_key_file == NULL) {
        struct bytes path =
            fields_get(PEER_TRY(&r->load.sink->entry, "CONFIG", "GET", "encryption-key-file"),
                       "encryption-key-file")
                ->text;
        moon_key_file = cli_keep(path);
        if (cli_read_file(moon_key_file) == NULL)
            return cli_fail(CLI_REFUSED, "Give the file with its key by --key-file.",
                            "restore: the backup is encrypted");
    }
    code = unseal(r);
    if (code != CLI_OK) return code;
    show_plan(r);
    if (r->dry_run) return CLI_OK;
    bool destroys = r->replaces && (r->live > 0 || r->workspace != NULL);
    return r->yes || !destroys || cli_confirm("Delete those keys and restore?") ? work(r)
                                                                                : CLI_REFUSED;
}

static const char *fault_of(struct restore *r)
{
    while (r->count < URLS_MAX && r->urls[r->count] != NULL)
        r->count++;
    r->at_us = r->at != NULL ? time_text_parse(r->at) : 0;
    if (r->count == 0) return "the URL of a backup is missing";
    if (r->at != NULL && r->at_us <= 0)
        return "--at takes a time such as 2026-12-24T21:45:10Z or 2026-12-24T22:45:10.250+01:00";
    if (r->prefix != NULL && (r->workspace != NULL || r->prefix[0] == 0))
        return "give a prefix that is not empty, or a workspace";
    return r->replaces && r->merges ? "--replace and --merge exclude each other" : NULL;
}

enum cli_exit cli_restore(int argc, char **argv)
{
    static struct restore r; /* too much for a stack */
    r.node = PEER("restore");
    // clang-format off
    const struct args_option options[] = {
        {.name = "at", .kind = ARGS_TEXT, .target = &r.at, .value = "TIME", .help = "the moment, such as 2026-12-24T21:45:10Z"},
        {.name = "prefix", .kind = ARGS_TEXT, .target = &r.prefix, .help = "only keys that begin so"},
        {.name = "workspace", .kind = ARGS_TEXT, .target = &r.workspace, .value = "ID", .help = "only this workspace, by id or name"},
        {.name = "replace", .kind = ARGS_FLAG, .target = &r.replaces, .help = "first delete the target's keys, or those of the prefix"},
        {.name = "merge", .kind = ARGS_FLAG, .target = &r.merges, .help = "keep them, and add the keys that are missing"},
        {.name = "no-users", .kind = ARGS_FLAG, .target = &r.data_only, .help = "restore no users and no settings"},
        {.name = "key-file", .kind = ARGS_TEXT, .target = &moon_key_file, .value = "FILE", .help = "keys of an encrypted backup (those of the target)"},
        {.name = "work-dir", .kind = ARGS_TEXT, .target = &r.work_dir, .value = "DIR", .help = "where the backup is unpacked (TMPDIR)"},
        CONSENT_OPTIONS(&r), S3_OPTIONS, PEER_OPTIONS(&r.node), OUTPUT_OPTIONS,
    };
    // clang-format on
    struct args args = ARGS(USAGE, options, epilogue);
    enum cli_exit code;
    if (!args_read(&args, argc, argv, r.urls, URLS_MAX, &code)) return code;
    const char *fault = fault_of(&r);
    if (fault != NULL) return cli_fail(CLI_USAGE, NEXT_USAGE, "restore: %s", fault);
    char *key_file = moon_key_file != NULL ? realpath(moon_key_file, NULL) : NULL;
    if (moon_key_file != NULL && key_file == NULL)
        return cli_fail(CLI_NOT_FOUND, NULL, "restore: cannot read %s: %s", moon_key_file,
                        strerror(errno));
    moon_key_file = key_file;
    code = run(&r);
    for (size_t i = 0; i < r.count; i++)
        repository_close(&r.repositories[i]);
    load_free(&r.load);
    sink_close(r.load.sink);
    return code;
}
